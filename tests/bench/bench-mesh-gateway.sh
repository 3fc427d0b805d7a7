# shellcheck shell=bash
# shellcheck disable=SC2154 # run.sh sources this file and sets here, work and started.
# lictor's mesh gateway and Envoy (tls_inspector and tcp_proxy) in alternating rounds, with the same
# client and backend. Prints a Markdown table, and fails if any connection fails.
#
# Each gateway has one worker on the last core, and routes by server name among SERVICES (100)
# services. A gateway reads only the ClientHello, so the client sends a real one and then downloads
# unencrypted bytes. That keeps the cost of TLS in the client and the backend out of the result.
# If a gateway's CPU use is well below 100%, compare the rate per CPU-second.
#
# MODES selects the rows:
#   bulk     one download
#   streams  four concurrent downloads
#   idle     RSS at the start, and with 4,000 idle connections; ignores ROUNDS and SECONDS_EACH
#
# GATEWAYS=Envoy selects the gateways.

declare -A MESH_GATEWAY_PORT=([lictor]=28900 [Envoy]=28901)
MESH_GATEWAY_BACKEND_PORT=28910
MESH_GATEWAY_IDLE_CONNECTIONS=4000

mesh_gateway_load() { # GATEWAY MODE OPTION...
  python3 "$here/mesh_gateway_load.py" "$2" --port "${MESH_GATEWAY_PORT[$1]}" --name "$(< server-name)" "${@:3}"
}

mesh_gateway_start_all() {
  local gateway command
  gateway_pin_shell "$all_cores"
  http_start_empty_agent lictor
  gateway_pin_shell "$client_cores"
  python3 "$here/mesh_gateway_config.py" --agent-port "${HTTP_AGENT_PORT[lictor]}" --services "${SERVICES:-100}" \
    --backend-port "$MESH_GATEWAY_BACKEND_PORT" --lictor-port "${MESH_GATEWAY_PORT[lictor]}" \
    --envoy-port "${MESH_GATEWAY_PORT[Envoy]}" > server-name
  spawn python3 "$here/mesh_gateway_load.py" serve --port "$MESH_GATEWAY_BACKEND_PORT"
  for gateway in "${pairs[@]}"; do
    case $gateway in
      lictor) command=("$BIN/lictor-sidecar" --threads 1 --server "http://127.0.0.1:${HTTP_AGENT_PORT[lictor]}"
        --proxy-id mesh-gateway --log-level warn --drain 0s) ;;
      Envoy) command=("$ENVOY" --concurrency 1 -c mesh-gateway-envoy.json -l error --disable-hot-restart) ;;
    esac
    spawn taskset -c "${all_cores##*,}" "${command[@]}"
    pids[$gateway]=${started[-1]}
    wait_for mesh_gateway_load "$gateway" hold
  done
}

mesh_gateway_compare_throughput() { # PREFIX LABEL CONNECTIONS
  local gateway series cpu_before cpu_seconds result gigabytes elapsed
  mesh_gateway_start_all
  for _ in $(seq "$ROUNDS"); do
    for gateway in "${pairs[@]}"; do
      series=$1-$gateway cpu_before=$(cpu "${pids[$gateway]}")
      result=$(mesh_gateway_load "$gateway" download --connections "$3" --seconds "$SECONDS_EACH") ||
        http_fail "A download through $gateway failed."
      cpu_seconds=$(http_calculate "$(cpu "${pids[$gateway]}") - $cpu_before")
      read -r gigabytes elapsed <<< "$result"
      http_calculate "$gigabytes / $elapsed" >> "$series.rate"
      http_calculate "$gigabytes / $cpu_seconds" >> "$series.efficiency"
      http_calculate "100 * $cpu_seconds / $elapsed" >> "$series.use"
      gateway_memory_mib VmRSS "$gateway" >> "$series.rss"
    done
  done
  http_add_row "$2, GB/s" "$1" rate 2
  http_add_row "$2, GB per CPU-second" "$1" efficiency 2
  http_add_row "$2, CPU use, % of one core" "$1" use 0
  http_add_row "$2, RSS, MiB" "$1" rss 1
}

mesh_gateway_mode_bulk() { mesh_gateway_compare_throughput mesh-bulk "One stream" 1; }

mesh_gateway_mode_streams() { mesh_gateway_compare_throughput mesh-streams "Four streams" 4; }

mesh_gateway_mode_idle() {
  local gateway rss
  mesh_gateway_start_all
  for gateway in "${pairs[@]}"; do
    gateway_memory_mib VmRSS "$gateway" > "mesh-idle-$gateway.start"
    rss=$(mesh_gateway_load "$gateway" hold --connections "$MESH_GATEWAY_IDLE_CONNECTIONS" \
      --measure-pid "${pids[$gateway]}") || http_fail "A connection through $gateway failed."
    echo "$rss" > "mesh-idle-$gateway.rss"
  done
  http_add_row "RSS at the start, MiB" mesh-idle start 1
  http_add_row "RSS with $MESH_GATEWAY_IDLE_CONNECTIONS idle connections, MiB" mesh-idle rss 1
}

mesh_gateway_check_settings() { # MODE...
  local name
  for name in "$@"; do
    declare -F "mesh_gateway_mode_$name" > /dev/null ||
      { echo "Unknown mode '$name'. Use bulk, streams or idle." >&2; exit 2; }
  done
  for name in "${pairs[@]}"; do
    [ -n "${MESH_GATEWAY_PORT[$name]:-}" ] ||
      { echo "Unknown gateway '$name' in GATEWAYS. Use lictor or Envoy." >&2; exit 2; }
  done
  [[ $all_cores == *,* ]] || { echo "Only one core is available. The benchmark needs two." >&2; exit 2; }
  http_require curl taskset
}

bench_mesh_gateway() {
  # The helpers in bench-http.sh call the compared proxies pairs.
  local pairs modes mode all_cores client_cores
  local -A pids=()
  read -ra pairs <<< "${GATEWAYS:-lictor Envoy}"
  read -ra modes <<< "${MODES:-bulk streams idle}"
  all_cores=$(python3 -c 'import os; print(*sorted(os.sched_getaffinity(0)), sep=",")')
  client_cores=${all_cores%,*}
  mesh_gateway_check_settings "${modes[@]}"
  ulimit -n "$(ulimit -Hn)"
  touch notes
  # Each mode starts its own processes, so no figure depends on an earlier mode.
  for mode in "${modes[@]}"; do
    echo "Measuring $mode" >&2
    "mesh_gateway_mode_$mode"
    stop_all
  done
  gateway_pin_shell "$all_cores"
  http_print_table
}
