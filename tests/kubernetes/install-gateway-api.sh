#!/bin/bash
# Installs or upgrades the chart with the Gateway API on the test cluster, and waits for the GatewayClass `lictor`.
#
# usage: tests/kubernetes/install-gateway-api.sh [standard|experimental]
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
# shellcheck source=tests/kubernetes/select-cluster.sh
source "$here/select-cluster.sh"
if [ -z "${LICTOR_KUBE_DIR:-}" ]; then
  echo "$KUBECONFIG does not belong to the test cluster in LICTOR_KUBE_DIR; run: eval \"\$($here/cluster up)\"" >&2
  exit 2
fi
crds=$("$here/gateway-crds.sh" "$@")

# The test cluster has no load balancer, but its nodes can reach a ClusterIP.
helm upgrade --install lictor "$here/../../charts/lictor" --namespace lictor --create-namespace --reset-then-reuse-values \
  --set gatewayAPI.enabled=true,gatewayAPI.service.type=ClusterIP,gatewayAPI.replicas=1 --wait --timeout=3m > /dev/null
# The CRDs follow the chart, to prove that a running operator notices them.
for file in "$crds"/gateway.networking.k8s.io_*.yaml; do kubectl apply --server-side -f "$file"; done
kubectl wait --for=condition=Established crd/gatewayclasses.gateway.networking.k8s.io --timeout=30s
kubectl wait --for=create gatewayclass/lictor --timeout=90s
kubectl wait --for=condition=Accepted gatewayclass/lictor --timeout=30s
