#!/bin/bash
# What an injected pod costs: the webhook's time, what a pod's start waits for, the memory of its sidecar.
#
# usage: tests/kubernetes/figures.sh      on the cluster of LICTOR_TEST_KUBECONFIG, with lictor installed in namespace lictor as
#                                         docs/kubernetes/install.md says; LICTOR_TOOLS_IMAGE has sh, sleep, grep and pidof
#
# Prints rows for the table in docs/performance.md. Ends within three minutes and removes what it has made.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
source "$here/select-cluster.sh"
work=$(mktemp -d)
trap 'kill $(jobs -p) 2>/dev/null || true; rm -rf "$work"' EXIT

kubectl proxy --port=0 > "$work/api" &
for _ in $(seq 100); do
  api=$(grep -o '127\.0\.0\.1:[0-9]*' "$work/api") && break
  sleep 0.1
done
timeout -k 30 150 python3 -B "$here/figures.py" "$api"
