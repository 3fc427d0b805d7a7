#!/bin/bash
# Runs a Python program that uses api.py. Its first argument is the address of a proxy to the cluster's API server.
#
# usage: with-api.sh SECONDS PROGRAM [ARGUMENT...]     the program gets SIGTERM after SECONDS
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
# shellcheck source=tests/kubernetes/select-cluster.sh
source "$here/select-cluster.sh"
output=$(mktemp)
kubectl proxy --port=0 > "$output" &
proxy=$!
trap 'kill $proxy 2> /dev/null || :; rm -f "$output"' EXIT

for _ in $(seq 100); do
  api=$(grep -o '127\.0\.0\.1:[0-9]*' "$output") && break
  sleep 0.1
done
[ -n "$api" ] || { echo "with-api.sh: waited 10 s for kubectl proxy" >&2; exit 1; }
timeout --foreground --kill-after=60 "$1" python3 -B "$here/$2" "$api" "${@:3}"
