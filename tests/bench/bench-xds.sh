# shellcheck shell=bash
# shellcheck disable=SC2154 # run.sh sources this file and sets work.
# The time from a health write until the last affected stream has the new endpoints, for xDS and for
# the mesh stream. Uses the servers of bench-mesh.sh. Prints one Markdown table.
#
#   STREAMS=1000   the number of simulated Envoys, and also of simulated sidecars
#   ROUNDS=20      the health changes per upstream and kind of stream

bench_xds() {
  local streams=${STREAMS:-1000} mesh_status=0
  local -x CONSUL_HTTP_TOKEN
  [[ $streams =~ ^[1-9][0-9]*$ ]] || { echo "STREAMS is '$streams'. Use one positive whole number." >&2; exit 2; }
  mesh_check_settings $((2 * streams)) "" explicit
  CONSUL_HTTP_TOKEN=$(cat /proc/sys/kernel/random/uuid)
  cd "$(mktemp -d -p "$work")" || exit
  mesh_write_config
  # The servers sign a certificate for each Envoy's service. The rate limit would only delay the start.
  jq '.connect.ca_config.csr_max_per_second = 0' server.json > unlimited.json
  mv unlimited.json server.json
  mesh_measure "$BIN" "$streams" xds xds > lictor
  mesh_table "$streams xDS streams and $streams mesh streams" lictor
  cd "$work" || exit
  return "$mesh_status"
}
