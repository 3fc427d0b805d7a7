#!/bin/bash
# Runs containerd, kubelet and kube-proxy of one node, in that node's network and mount namespaces.
#
# usage: worker.sh NAME DIR ADDRESSES SUBNETS CGROUP ZONE [TAINT]     (started by node.sh only)
#
# DIR holds the node's state, and TAINT has the form KEY=VALUE:EFFECT. ADDRESSES and SUBNETS, the ranges of pod
# addresses, have one item for each IP family, separated by a comma.
# node.sh exports CLUSTER_DIR, CLUSTER_PODS and CLUSTER_DNS.
set -euo pipefail
# shellcheck source=tests/kubernetes/daemons.sh
source "$(dirname "$0")/daemons.sh"
name=$1 dir=$2 addresses=$3 subnets=$4 cgroup=$5 zone=$6 taint=${7:-}
cd "$dir"
echo $$ > "$CLUSTER_DIR/run/$name.pid"

# Kubelet sets these parameters, which apply to the whole host. It gets ordinary files in their place.
mkdir -p /run/sysctl/{vm,kernel/keys}
for parameter in vm/{overcommit_memory,panic_on_oom} kernel/{panic,panic_on_oops} kernel/keys/root_max{keys,bytes}; do
  [ -e "/proc/sys/$parameter" ] || continue
  cat "/proc/sys/$parameter" > "/run/sysctl/$parameter"
  mount --bind "/run/sysctl/$parameter" "/proc/sys/$parameter"
done

echo 1 > /proc/sys/net/ipv4/ip_forward
[[ $subnets != *:* ]] || echo 1 > /proc/sys/net/ipv6/conf/all/forwarding
if [ -e /proc/sys/net/bridge/bridge-nf-call-iptables ]; then echo 1 > /proc/sys/net/bridge/bridge-nf-call-iptables; fi
find /sys/fs/cgroup -maxdepth 1 -mindepth 1 -type d -exec test -e {}/cgroup.procs \; -exec mkdir -p {}/"$cgroup" \;
if [ -e /sys/fs/cgroup/cgroup.procs ]; then mkdir -p "/sys/fs/cgroup/$cgroup"; fi
if [ -e /sys/fs/cgroup/cpuset/cpuset.cpus ]; then # With cgroup v1, a new cpuset has no CPUs.
  for file in cpuset.cpus cpuset.mems; do cat "/sys/fs/cgroup/cpuset/$file" > "/sys/fs/cgroup/cpuset/$cgroup/$file"; done
fi

# Each node has its own /run, so a DaemonSet that installs a CNI plugin changes neither the host nor the other node.
mkdir -p /run/cni/{bin,net.d}
ln -s /usr/lib/cni/{bridge,host-local,loopback} /run/cni/bin/
ipam=$(jq -cn --arg subnets "$subnets" '$subnets / "," |
  {type: "host-local", ranges: map([{subnet: .}]), routes: map({dst: (if test(":") then "::/0" else "0.0.0.0/0" end)})}')
cat > /run/cni/net.d/10-bridge.conflist << JSON
{"cniVersion": "0.4.0", "name": "pods", "plugins": [
  {"type": "bridge", "bridge": "cni0", "isGateway": true, "hairpinMode": true, "ipam": $ipam}]}
JSON
cat > containerd.toml << TOML
version = 2
root = "$dir/containerd"
state = "$dir/run/containerd"
disabled_plugins = ["io.containerd.internal.v1.opt"] # It would create /opt/containerd on the host.
[grpc]
  address = "$dir/run/containerd.sock"
[plugins."io.containerd.grpc.v1.cri"]
  sandbox_image = "localhost/lictor-test-tools:1"
  restrict_oom_score_adj = true # Some hosts do not allow lowering the score.
  [plugins."io.containerd.grpc.v1.cri".cni]
    bin_dir = "/run/cni/bin"
    conf_dir = "/run/cni/net.d"
TOML
part containerd forever containerd -c containerd.toml

cat > kubelet.yaml << YAML
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
authentication: {anonymous: {enabled: false}, webhook: {enabled: true}, x509: {clientCAFile: $CLUSTER_DIR/pki/ca.crt}}
authorization: {mode: Webhook}
cgroupDriver: cgroupfs
cgroupRoot: /$cgroup
failSwapOn: false
clusterDNS: ["$CLUSTER_DNS"]
clusterDomain: cluster.local
resolvConf: $dir/resolv.conf
tlsCertFile: $CLUSTER_DIR/pki/$name.crt
tlsPrivateKeyFile: $CLUSTER_DIR/pki/$name.key
containerRuntimeEndpoint: unix://$dir/run/containerd.sock
evictionHard: {memory.available: 100Mi, nodefs.available: 1%, imagefs.available: 1%}
imageGCHighThresholdPercent: 100 # A removed image cannot be pulled again.
volumePluginDir: $dir/volume-plugins
podLogsDir: $dir/pod-logs
syncFrequency: 5s # The delay until a changed ConfigMap reaches pods. The default is one minute.
YAML
echo "nameserver 127.0.0.1" > resolv.conf
cat > proxy.yaml << YAML
apiVersion: kubeproxy.config.k8s.io/v1alpha1
kind: KubeProxyConfiguration
clientConnection: {kubeconfig: $CLUSTER_DIR/proxy.kubeconfig}
mode: iptables
iptables: {minSyncPeriod: 100ms}
hostnameOverride: $name
clusterCIDR: $CLUSTER_PODS
conntrack: {maxPerCore: 0}
YAML

wait_for 120 "the control plane" test -e "$CLUSTER_DIR/control-plane-ready"
part kubelet forever kubelet --config=kubelet.yaml --kubeconfig="$CLUSTER_DIR/$name.kubeconfig" \
  --hostname-override="$name" --node-ip="$addresses" --root-dir="$dir/kubelet" ${taint:+"--register-with-taints=$taint"} \
  --node-labels="topology.kubernetes.io/region=test,topology.kubernetes.io/zone=$zone"
part proxy forever kube-proxy --config=proxy.yaml
wait
