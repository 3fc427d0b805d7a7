# shellcheck shell=bash
# shellcheck disable=SC2154 # run.sh sources this file and sets work and started.
# The cost of live traffic on one server. traffic_load simulates the sidecars and prints a
# Markdown table. The benchmark fails if the server's totals differ from the reported calls.
#
# The server has no ACLs, and its connections are plaintext.
#   SIDECARS=5000 SERVICES=500   the size of the mesh
#   PHASE_SECONDS=60             the duration of each of the three phases

bench_traffic() {
  local address=127.0.0.1:8500 sidecars=${SIDECARS:-5000}
  ulimit -n "$(ulimit -Hn)"
  if [ "$(ulimit -n)" -lt $((sidecars + 1000)) ]; then
    echo "The limit of $(ulimit -n) open files is too low. Raise it or lower SIDECARS." >&2
    exit 2
  fi
  # All simulated sidecars connect from one address.
  echo '{"limits":{"http_max_conns_per_client":0}}' > limits.json
  spawn "$BIN/lictor" agent -server -bootstrap-expect 1 -node server -bind 127.0.0.1 \
    -data-dir "$work/traffic" -log-level error -config-file "$work/limits.json"
  wait_for curl -sf "$address/v1/agent/ready"
  curl -sSf -X PUT -o /dev/null "$address/v1/config" \
    -d '{"Kind":"proxy-defaults","Name":"global","Config":{"protocol":"http"}}'
  "$LOAD_BIN/traffic-load" "$address" "${started[-1]}" "$sidecars" "${SERVICES:-500}" "${PHASE_SECONDS:-60}"
}
