#!/bin/bash
# Compares the rate of new connections to a transparent pod with and without its callers' addresses.
#
# usage: tests/kubernetes/caller-cost.sh [ROUNDS]   21 by default; needs wrk, and a running test cluster with lictor
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
# shellcheck source=tests/kubernetes/select-cluster.sh
source "$here/select-cluster.sh"
namespace=lictor-cost-$$
image=$(kubectl -n lictor get pod lictor-server-0 -o 'jsonpath={.spec.containers[0].image}')
kubectl create namespace $namespace > /dev/null
trap 'kubectl delete namespace $namespace > /dev/null' EXIT

# usage: manifests NAME SHOWS_CALLERS
manifests() {
  cat << END
---
{apiVersion: v1, kind: ServiceAccount, metadata: {name: $1}}
---
apiVersion: consul.hashicorp.com/v1alpha1
kind: ServiceIntentions
metadata: {name: $1}
spec: {destination: {name: $1}, sources: [{name: caller, action: allow}]}
---
apiVersion: v1
kind: Pod
metadata:
  name: $1
  annotations:
    lictor.dev/connect-inject: "true"
    lictor.dev/transparent-proxy: "true"
    lictor.dev/transparent-proxy-caller-address: "$2"
spec:
  serviceAccountName: $1
  nodeName: $(kubectl get nodes -o 'jsonpath={.items[0].metadata.name}')
  containers:
    - {name: app, image: "$image", command: [/lictor, demo, app, --prefix=$namespace-$1], ports: [{containerPort: 8080}]}
END
}
{ manifests caller true; manifests shown true; manifests hidden false; } | kubectl -n $namespace apply -f - > /dev/null
kubectl -n $namespace wait pods --all --for=condition=Ready --timeout=2m > /dev/null
kubectl -n $namespace wait serviceintentions --all --for=condition=Synced > /dev/null
caller=$(pgrep -f "^/lictor demo app --prefix=$namespace-caller")

declare -A rates
for round in $(seq "${1:-21}"); do
  # Closed connections slow down later runs, so the order alternates.
  if ((round % 2)); then order=(shown hidden); else order=(hidden shown); fi
  for name in "${order[@]}"; do
    address=$(kubectl -n $namespace get pod "$name" -o 'jsonpath={.status.podIP}')
    report=$(nsenter -t "$caller" -n wrk -t1 -c1 -d1 -H 'Connection: close' "http://$address:8080/")
    [[ $report != *errors* ]] || { echo "$report" >&2; exit 1; }
    rates[$name]=$(awk '/^Requests/ { print $2 }' <<< "$report")
  done
  awk "BEGIN { print ${rates[shown]} / ${rates[hidden]} }"
done | sort -g | awk '{ r[NR] = $1 } END { printf "shown to hidden: %.2f (%.2f to %.2f)\n", r[int((NR + 1) / 2)], r[1], r[NR] }'
