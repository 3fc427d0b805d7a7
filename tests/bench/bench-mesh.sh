# shellcheck shell=bash
# shellcheck disable=SC2154 # run.sh sources this file and sets here, work and started.
# Three servers with ACLs, and sidecars that watch them over TLS. mesh_config.py registers the mesh,
# and mesh_load simulates the sidecars. Prints one Markdown table per number of streams.
#
#   STREAMS="1000 10000"                  the numbers of sidecars
#   MODES="memory health rotation kill"   the parts to measure, which always run in this order
#   MODE=explicit                         or transparent, where intentions decide the upstreams
#   BEFORE=DIR                            adds a column for the servers of another build

mesh_hosts=(127.0.1.2 127.0.1.3 127.0.1.4)

mesh_check_settings() {
  local streams part
  ulimit -n "$(ulimit -Hn)"
  for streams in $1; do
    [[ $streams =~ ^[1-9][0-9]*$ ]] || { echo "STREAMS contains '$streams'. Use positive whole numbers." >&2; exit 2; }
    if [ "$(ulimit -n)" -lt $((streams + 1000)) ]; then
      echo "The limit of $(ulimit -n) open files is too low for $streams streams. Raise it or lower STREAMS." >&2
      exit 2
    fi
  done
  for part in $2; do
    [[ $part =~ ^(memory|health|rotation|kill)$ ]] ||
      { echo "MODES contains '$part'. Use memory, health, rotation or kill." >&2; exit 2; }
  done
  [[ $3 =~ ^(explicit|transparent)$ ]] || { echo "MODE is '$3'. Use explicit or transparent." >&2; exit 2; }
}

# The gRPC port has its own CA, so that a rotation of the mesh root leaves its certificate alone.
mesh_write_config() {
  "$BIN/lictor" tls ca create > /dev/null
  "$BIN/lictor" tls cert create -server > /dev/null
  jq -n --arg token "$CONSUL_HTTP_TOKEN" --arg files "$PWD/dc1-server-consul-0" '{
    acl: {enabled: true, default_policy: "deny", tokens: {initial_management: $token, agent: $token}},
    connect: {enabled: true},
    ports: {grpc: -1, grpc_tls: 8503, serf_wan: -1},
    tls: {grpc: {cert_file: ($files + ".pem"), key_file: ($files + "-key.pem")}}
  }' > server.json
}

mesh_is_ready() {
  local request=(curl -sf --max-time 1 -H "X-Consul-Token: $CONSUL_HTTP_TOKEN")
  "${request[@]}" "$1:8500/v1/operator/raft/configuration" | jq -e '[.Servers[] | select(.Voter)] | length == 3' &&
    "${request[@]}" "$1:8500/v1/connect/ca/roots" | jq -e '.Roots | length > 0'
}

# mesh_measure DIRECTORY STREAMS PARTS MODE: prints a label and a value per line, separated by a tab
mesh_measure() {
  local host servers=() begun
  for host in "${mesh_hosts[@]}"; do
    spawn "$1/lictor" agent -server -bootstrap-expect 3 -node "server-${host##*.}" -bind "$host" -client "$host" \
      -retry-join "${mesh_hosts[0]}" -retry-join "${mesh_hosts[1]}" -data-dir "$PWD/data/$host" \
      -log-level error -config-file "$PWD/server.json"
    servers+=("$host=${started[-1]}")
    # Otherwise the shell reports the killed leader in the middle of the output.
    disown "${started[-1]}"
  done
  for host in "${mesh_hosts[@]}"; do wait_for mesh_is_ready "$host"; done
  begun=$SECONDS
  if timeout 120 "$here/mesh_config.py" "${mesh_hosts[0]}:8500" "$2" "$4" > plan.json; then
    printf 'Registration of the mesh\t%d s\n' $((SECONDS - begun))
    "$LOAD_BIN/mesh-load" plan.json consul-agent-ca.pem "$3" "${servers[@]}" || mesh_status=1
  else
    printf 'Registration of the mesh\tfailed, or not within 120 s\n'
    mesh_status=1
  fi
  mesh_kill_servers
  rm -rf data
}

# An overloaded server can take long to stop on SIGTERM, and its data is not needed.
mesh_kill_servers() {
  local pid
  kill -KILL "${started[@]}" 2> /dev/null || true
  for pid in "${started[@]}"; do wait_for test ! -e "/proc/$pid"; done
  started=()
}

# mesh_table TITLE FILE...: joins the files by label, and names each column after its file
mesh_table() {
  awk -F '\t' -v title="$1" '
    !($1 in seen) { seen[$1]; labels[++rows] = $1 }
    { cells[$1, FILENAME] = $2 }
    END {
      printf "\n| %s |", title
      for (column = 1; column < ARGC; column++) printf " %s |", ARGV[column]
      printf "\n|---|"
      for (column = 1; column < ARGC; column++) printf "---|"
      for (row = 1; row <= rows; row++) {
        printf "\n| %s |", labels[row]
        for (column = 1; column < ARGC; column++) printf " %s |", cells[labels[row], ARGV[column]]
      }
      print ""
    }' "${@:2}"
}

bench_mesh() {
  local sizes=${STREAMS:-1000 10000} parts=${MODES:-memory health rotation kill} mode=${MODE:-explicit}
  local streams mesh_status=0
  local -x CONSUL_HTTP_TOKEN
  mesh_check_settings "$sizes" "$parts" "$mode"
  CONSUL_HTTP_TOKEN=$(cat /proc/sys/kernel/random/uuid)
  cd "$(mktemp -d -p "$work")" || exit
  mesh_write_config
  for streams in $sizes; do
    mesh_measure "$BIN" "$streams" "$parts" "$mode" > lictor
    [ -z "${BEFORE:-}" ] || mesh_measure "$BEFORE" "$streams" "$parts" "$mode" > before
    mesh_table "$streams streams, $mode upstreams" lictor ${BEFORE:+before}
  done
  cd "$work" || exit
  return "$mesh_status"
}
