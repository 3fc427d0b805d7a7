# shellcheck shell=bash
# Gives the sourcing script a cluster with lictor's images. That is the cluster of LICTOR_TEST_KUBECONFIG if the
# variable is set. Otherwise the script restarts in a sandbox, with a test cluster that is removed on exit.
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
script=${0##*/}
if [ -z "${LICTOR_TEST_KUBECONFIG:-}${LICTOR_KEEP:-}${LICTOR_SANDBOX:-}" ]; then exec "$here/../sandbox" "$here/$script" "$@"; fi
PATH=$("$here/tools.sh"):$PATH
export PATH LICTOR_PROFILE=${LICTOR_PROFILE:-quick}

host_parameters() { grep -s . /proc/sys/{vm/overcommit_*,vm/panic*,kernel/panic*,kernel/keys/*} || :; }

remove_cluster() {
  if [ -n "${LICTOR_KEEP:-}" ]; then
    echo "kept: eval \"\$($here/cluster up $LICTOR_KUBE_DIR)\"; $here/cluster down $LICTOR_KUBE_DIR"
    return
  fi
  "$here/cluster" down
  rm -rf "$work"
}

if [ -z "${LICTOR_TEST_KUBECONFIG:-}" ]; then
  [ -z "${KUBECONFIG:-}" ] || echo "$script: KUBECONFIG is not used; LICTOR_TEST_KUBECONFIG selects an existing cluster" >&2
  work=$(mktemp -d)
  export LICTOR_KUBE_DIR=$work/cluster
  trap remove_cluster EXIT
  nice "$here/../../deploy/images.sh" "$work/images" &
  images=$!
  before=$(host_parameters)
  settings=$("$here/cluster" up) || { wait $images; exit 1; }
  eval "$settings"
  diff <(echo "$before") <(host_parameters) || { echo "$script: the cluster changed the host's kernel parameters" >&2; exit 1; }
  wait $images
  "$here/cluster" load "$work"/images/*.tar
else
  echo "$script: testing the images that the cluster of LICTOR_TEST_KUBECONFIG has or pulls; none are built" >&2
fi
# shellcheck source=tests/kubernetes/select-cluster.sh
source "$here/select-cluster.sh"
