#!/bin/bash
# Makes sure that this machine has what a real Kubernetes needs, and prints the directory of its binaries.
#
# usage: tools.sh        (as root where Debian packages are missing; Go >= 1.27 where binaries are missing)
#
# Debian packages are installed only if absent. Kubernetes and helm come from conda-forge where micromamba is there;
# else, like CoreDNS, they are compiled: from the modules pinned in tools/ and below. That happens once, in
# ${XDG_CACHE_HOME:-~/.cache}/lictor/kube-VERSION.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)

kubernetes=$(awk '{ sub(/^require /, "") } $1 == "k8s.io/kubernetes" { print $2; exit }' "$here/tools/go.mod")
helm=v4.2.0
bin=${XDG_CACHE_HOME:-$HOME/.cache}/lictor/kube-${kubernetes#v}

"$here/../install-packages" containerd:containerd runc:runc /usr/lib/cni/bridge:containernetworking-plugins iptables:iptables \
  conntrack:conntrack etcd:etcd-server busybox:busybox-static openssl:openssl buildah:buildah dig:dnsutils jq:jq \
  curl:curl ip:iproute2 nginx:nginx nsenter:util-linux '/usr/lib/postgresql/*/bin/initdb:postgresql' redis-server:redis-server

fetch() { # Kubernetes and helm as conda-forge has built them
  local work=$bin/.conda programs=(kube-{apiserver,controller-manager,scheduler,proxy} kubelet kubectl helm)
  command -v micromamba >/dev/null || return 1
  rm -rf "$work"
  # not --quiet: that hides errors, too
  micromamba create --yes --prefix "$work" --override-channels --channel conda-forge \
    "kubernetes-server=${kubernetes#v}" "kubernetes-client=${kubernetes#v}" "kubernetes-helm=${helm#v}" >&2 || return 1
  # mv refuses to replace a hard link to the same cached package.
  rm -f "${programs[@]/#/$bin/}"
  mv "${programs[@]/#/$work/bin/}" "$bin/" || return 1
  rm -rf "$work"
}

compile() {
  echo "tools.sh: compiling Kubernetes $kubernetes and helm into $bin, once; about ten minutes on two cores" >&2
  local minor=${kubernetes#v1.}; minor=${minor%%.*}
  local version=k8s.io/component-base/version
  (cd "$here/tools" && go build -o "$bin/" -ldflags "-s -w -X $version.gitVersion=$kubernetes -X $version.gitMajor=1 \
    -X $version.gitMinor=$minor -X k8s.io/client-go/pkg/version.gitVersion=$kubernetes" \
    k8s.io/kubernetes/cmd/{kube-apiserver,kube-controller-manager,kube-scheduler,kubelet,kube-proxy,kubectl})
  GOBIN=$bin go install -ldflags "-s -w" "helm.sh/helm/v4/cmd/helm@$helm"
}

mkdir -p "$bin"
exec 9> "$bin/.lock"; flock --timeout 1800 9 || { echo "tools.sh: waited 30 minutes for $bin/.lock" >&2; exit 1; }
if [ "$(cat "$bin/VERSION" 2>/dev/null)" != "$kubernetes $helm" ]; then
  command -v go >/dev/null || { echo "tools.sh: go (>= 1.27) is needed once, to compile CoreDNS" >&2; exit 1; }
  export CGO_ENABLED=0 GOFLAGS=-trimpath
  fetch || compile
  echo "tools.sh: compiling CoreDNS into $bin, once; about two minutes on two cores" >&2
  (cd "$here/tools/coredns" && go build -o "$bin/coredns" -ldflags "-s -w" .)
  echo "$kubernetes $helm" > "$bin/VERSION"
fi
echo "$bin"
