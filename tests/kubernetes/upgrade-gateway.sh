#!/bin/bash
# Upgrades a released version with a Gateway under load, and then turns the Gateway API off and uninstalls it.
#
# usage: tests/kubernetes/upgrade-gateway.sh COMMIT DIR     as root; DIR has the three static binaries of COMMIT
#        LICTOR_KEEP and LICTOR_PROFILE                     as in run.sh
set -euo pipefail
[ $# = 2 ] || { sed -n '4,5s/^# //p' "$0" >&2; exit 2; }
here=$(cd "$(dirname "$0")" && pwd)
commit=$1 old_binaries=$(realpath "$2")
# shellcheck source=tests/kubernetes/start-cluster.sh
source "$here/start-cluster.sh"
cd "$here/../.."
old=$LICTOR_KUBE_DIR/old

upgrade() { helm upgrade --install lictor -n lictor --create-namespace --reset-then-reuse-values --wait "$@" > /dev/null; }
identity() { kubectl get deployment,service,serviceaccount edge -o 'jsonpath={..metadata.uid} {..clusterIP}'; }
wait_for_reason() { # GATEWAY_REASON ROUTE_REASON
  kubectl wait gateway/edge --timeout=90s "--for=jsonpath={.status.conditions[?(@.type==\"Programmed\")].reason}=$1"
  kubectl wait httproute/edge "--for=jsonpath={.status.parents[0].conditions[?(@.type==\"Accepted\")].reason}=$2"
}

# Both versions have the same image names, so the current ones get another registry first.
for image in $("$here/cluster" ctr images list --quiet | grep -E '^localhost/lictor(-sidecar|-operator)?:' | sort -u); do
  "$here/cluster" ctr images tag --force "$image" "localhost/current/${image#*/}" > /dev/null
done
LICTOR_BIN_DIR=$old_binaries deploy/images.sh "$old" > /dev/null
"$here/cluster" load "$old"/*.tar > /dev/null
git archive "$commit" charts/lictor | tar -x -C "$old"
kubectl apply --server-side -f "$("$here/gateway-crds.sh")" > /dev/null
upgrade "$old/charts/lictor" --set gatewayAPI.enabled=true,gatewayAPI.service.type=ClusterIP
kubectl apply -f - << 'YAML'
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: {name: edge}
spec: {gatewayClassName: lictor, listeners: [{name: http, protocol: HTTP, port: 80}]}
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: edge}
spec:
  parentRefs: [{name: edge}]
  rules: [{filters: [{type: RequestRedirect, requestRedirect: {scheme: https}}]}]
YAML
wait_for_reason Programmed Accepted
kubectl rollout status deployment/edge
before=$(identity)

# The client ends when its reader does.
cat < <("$here/cluster" exec python3 "$here/keep_alive.py" "${before##* }" 2> /dev/null) > "$old/responses" &
reader=$!
old_pod=$(kubectl get pods -o name)
upgrade charts/lictor --set global.imageRegistry=localhost/current
kubectl wait --for=delete "$old_pod" --timeout=120s
kill "$reader"
sort "$old/responses" | uniq -c
[ "$(sort -u "$old/responses")" = " 302" ]
[ "$(identity)" = "$before" ]
kubectl wait gateway/edge "--for=jsonpath={.status.addresses[0].value}=${before##* }"

upgrade charts/lictor --set gatewayAPI.enabled=false
wait_for_reason ControllerDisabled ControllerDisabled
upgrade charts/lictor --set gatewayAPI.enabled=true
wait_for_reason Programmed Accepted
[ "$(identity)" = "$before" ]
helm uninstall lictor -n lictor > /dev/null
wait_for_reason ControllerDisabled ControllerDisabled

# One upgrade changes the version and turns the feature off. The old servers cannot open the upgraded volumes.
for value in false null; do
  kubectl delete namespace lictor
  kubectl wait --for=delete clusterrole/lictor:lictor-cleanup-gateways clusterrole/lictor:lictor-cleanup --timeout=90s
  upgrade "$old/charts/lictor" --set gatewayAPI.enabled=true,gatewayAPI.service.type=ClusterIP
  kubectl wait gateway/edge --timeout=90s --for=condition=Accepted
  upgrade charts/lictor --set "global.imageRegistry=localhost/current,gatewayAPI.enabled=$value"
  wait_for_reason ControllerDisabled ControllerDisabled
  helm uninstall lictor -n lictor --wait > /dev/null
done
echo "The Gateway has kept its objects, its address and a true status."
