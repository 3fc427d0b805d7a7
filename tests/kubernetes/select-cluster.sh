# shellcheck shell=bash
# Points kubectl and helm at the cluster of LICTOR_TEST_KUBECONFIG. KUBECONFIG alone is not enough,
# because a developer's shell often points at a real cluster.
if [ ! -f "${LICTOR_TEST_KUBECONFIG:-}" ]; then
  echo "LICTOR_TEST_KUBECONFIG is '${LICTOR_TEST_KUBECONFIG:-}'; set it to the kubeconfig file of a disposable cluster" >&2
  exit 2
fi
LICTOR_TEST_KUBECONFIG=$(realpath "$LICTOR_TEST_KUBECONFIG")
export KUBECONFIG=$LICTOR_TEST_KUBECONFIG
# These variables override the file's server and credentials.
unset "${!HELM_KUBE@}" KUBERNETES_MASTER
[ "$KUBECONFIG" -ef "${LICTOR_KUBE_DIR:-}/admin.kubeconfig" ] || unset LICTOR_KUBE_DIR
