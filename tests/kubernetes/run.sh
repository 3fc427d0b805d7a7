#!/bin/bash
# The Kubernetes suite, from a checkout to the verdict: images, a cluster, a real helm install, the claims.
#
# usage: tests/kubernetes/run.sh         as root; makes a two-node cluster and takes it away again
#        LICTOR_TEST_KUBECONFIG=FILE LICTOR_REGISTRY=REGISTRY [LICTOR_TOOLS_IMAGE=IMAGE] tests/kubernetes/run.sh
#                                        on a disposable cluster that can pull REGISTRY/lictor:VERSION and so on
#        LICTOR_KEEP=1                   leaves the cluster and what a failed step left in it
#        LICTOR_PROFILE=dev              the profile of the images: dev, quick (default) or release
#        LICTOR_STEPS='NAME...'          runs only these steps, on the cluster of LICTOR_TEST_KUBECONFIG; see suite/main.rs
# Arguments are the test program's: drills.sh names another test.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
if [ -z "${LICTOR_TEST_KUBECONFIG:-}${LICTOR_KEEP:-}${LICTOR_SANDBOX:-}" ]; then exec "$here/../sandbox" "$here/run.sh" "$@"; fi
PATH=$("$here/tools.sh"):$PATH; export PATH
export LICTOR_PROFILE=${LICTOR_PROFILE:-quick}
host_parameters() { grep -s . /proc/sys/{vm/overcommit_*,vm/panic*,kernel/panic*,kernel/keys/*} || :; }

if [ -z "${LICTOR_TEST_KUBECONFIG:-}" ]; then
  [ -z "${KUBECONFIG:-}" ] || echo "run.sh: KUBECONFIG is not used; LICTOR_TEST_KUBECONFIG selects an existing cluster" >&2
  work=$(mktemp -d)
  export LICTOR_KUBE_DIR=$work/cluster
  finish() {
    if [ -n "${LICTOR_KEEP:-}" ]; then echo "kept: eval \"\$($here/cluster up $LICTOR_KUBE_DIR)\"; $here/cluster down $LICTOR_KUBE_DIR"; return; fi
    "$here/cluster" down; rm -rf "$work"
  }
  trap finish EXIT
  nice "$here/../../deploy/images.sh" "$work/images" & images=$!
  before=$(host_parameters)
  settings=$("$here/cluster" up) || { wait $images; exit 1; }
  eval "$settings"
  diff <(echo "$before") <(host_parameters) || { echo "run.sh: the cluster changed the host's kernel parameters" >&2; exit 1; }
  wait $images
  "$here/cluster" load "$work"/images/*.tar
else
  echo "run.sh: testing the images that the cluster of LICTOR_TEST_KUBECONFIG has or pulls; none are built" >&2
fi
source "$here/select-cluster.sh"
cd "$here/../.."
cargo test --workspace --test kubernetes -- --nocapture "$@"
