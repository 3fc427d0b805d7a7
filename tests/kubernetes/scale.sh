#!/bin/bash
# Registers thousands of pods that exist in the API server only: no kubelet runs them.
#
# usage: tests/kubernetes/scale.sh [PODS]      1000 by default; on the cluster of LICTOR_TEST_KUBECONFIG, with lictor installed
#                                              in namespace lictor as docs/kubernetes/install.md says
#        tests/kubernetes/scale.sh PODS SERVICES   spreads the pods over Services and measures routes instead
#        tests/kubernetes/scale.sh PODS SERVICES rebuild   restores snapshots and measures the rebuilds instead
#        tests/kubernetes/scale.sh PODS SERVICES selector   measures how soon a changed selector takes effect instead
#
# Prints how long a new leader takes for them and in how many transactions, the operator's memory, and how soon a
# pod that is not ready any more is out of DNS. With SERVICES, prints how soon a real sidecar uses a changed
# EndpointSlice, and the memory of the operator and of two sidecars. Ends within 15 minutes and removes what it has made.
#
# Each of the 200 route samples lasts from the API request until a call reaches the new port. One sidecar may call 10
# services, and the other all. On the test cluster, kube-proxy is paused meanwhile, because it would compete for the CPU.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
source "$here/select-cluster.sh"
work=$(mktemp -d)
trap 'kill $(jobs -p) 2>/dev/null || true; rm -rf "$work"' EXIT

# Waits for the port that a forwarder has written to FILE.
port() {
  for _ in $(seq 100); do
    grep -om1 '127\.0\.0\.1:[0-9]*' "$1" && return
    sleep 0.1
  done
  echo "scale.sh: no connection to the cluster: $(cat "$1")" >&2; return 1
}

kubectl proxy --port=0 > "$work/api" 2>&1 &
kubectl -n lictor port-forward pod/lictor-server-0 :8600 > "$work/dns" 2>&1 &
api=$(port "$work/api"); dns=$(port "$work/dns")
program=scale.py; [ $# -lt 2 ] || program=scale_routes.py
[ $# -lt 3 ] || program=scale_$3.py
timeout -k 60 900 python3 -B "$here/$program" "$api" "$dns" "${1:-1000}" "${@:2}"
