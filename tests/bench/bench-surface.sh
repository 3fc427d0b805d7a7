# What clients of one server notice: what a service costs beside 1,000 others and beside 10,000, a reload of 1,000 definitions, many
# blocked queries on one service, and a filter. Prints rows for docs/development/measurements.md; two minutes at most.
bench_surface() {
  ulimit -n "$(ulimit -Hn)"
  mkdir definitions
  echo '{"limits":{"http_max_conns_per_client":0,"max_checks":0}}' > limits.json
  register_agent "$BIN" reload 127.0.0.2 -server -bootstrap-expect 1 -config-dir "$work/definitions"
  register_agent "$BIN" surface 127.0.0.3 -server -bootstrap-expect 1 -config-file "$work/limits.json"
  wait_for curl -sf 127.0.0.2:8500/v1/agent/ready; wait_for curl -sf 127.0.0.3:8500/v1/agent/ready
  timeout 110 python3 "$here/surface.py" 127.0.0.2:8500 127.0.0.3:8500 "${started[-1]}" ||
    { echo "surface: failed, or not done after 110 s" >&2; return 1; }
}
