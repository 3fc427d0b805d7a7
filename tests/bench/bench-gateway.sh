# shellcheck shell=bash
# shellcheck disable=SC2154 # run.sh sources this file and sets here, work and started.
# shellcheck disable=SC2034 # The helpers in bench-http.sh read the request settings and last_rate.
# lictor's API gateway, Envoy, HAProxy and nginx in alternating rounds against the same backend.
# Prints Markdown tables, and fails if any request fails.
#
# Each gateway has one worker and terminates TLS 1.3 with the same ECDSA certificate. It routes
# among 10 hosts with 10 paths each, and sets x-forwarded-for, x-forwarded-proto and x-request-id.
# It forwards HTTP/1.1 over mTLS with keep-alive to nginx, which is a Connect-native service.
# All connections use X25519 and AES-128-GCM. Responses have a body of 1 KiB.
#
# The gateway is pinned to the last core, and the client and the backend share the other cores.
# If the gateway's CPU use is well below 100%, they limit the rate: compare the rate per CPU-second.
#
# MODES selects the rows:
#   http1        HTTP/1.1 on 32 connections
#   http2        HTTP/2 on 4 connections with 16 streams each
#   connections  32 clients with a full TLS handshake for each HTTP/1.1 request
#   latency      evenly spaced HTTP/1.1 requests; includes the time of the client and the backend
#   access       lictor only: CPU per HTTP/1.1 request with 10,000 networks and a rate limit, and
#                without; with BEFORE, also of that build without rules
#   hosts        lictor only: ROUTES (5,000) http-route entries with one host each, to 50 services;
#                RSS, and the time until each of CHANGES (50) route changes takes effect
#   paths        like hosts, but each entry has one path of the same host
#   downloads    DOWNLOADS (2,000) clients read 2 MiB each at 32 kB/s; ARRIVALS (100) start per second
#   upload       one HTTP/2 upload through a relay that delays it
# hosts, paths and downloads ignore ROUNDS and SECONDS_EACH.
#
# GATEWAYS="lictor nginx" selects the gateways. PROFILE_DIR=/absolute/path records them with perf
# in the first three modes, and keeps the last round of each series.

declare -A GATEWAY_PORT=([lictor]=28700 [Envoy]=28701 [nginx]=28702 [HAProxy]=28703)
# Further services use the following ports.
GATEWAY_BACKEND_PORT=28710
# The only route in gateway_config.py whose service has an instance.
GATEWAY_HOST=host-9.bench.test
GATEWAY_PREFIX=/route/9
GATEWAY_LATENCY_RATE=2000
GATEWAY_SCALE_SERVICES=50

gateway_pin_shell() { taskset -cp "$1" $$ > /dev/null; } # CORES

gateway_memory_mib() { http_calculate "$(memory "$1" "${pids[$2]}") / 1024" 1; } # FIELD GATEWAY

# Starts the agent on all cores. The backend and later commands get the client's cores.
gateway_start_mesh() { # GATEWAY-CONFIG-OPTION...
  gateway_pin_shell "$all_cores"
  http_start_empty_agent lictor
  gateway_pin_shell "$client_cores"
  python3 "$here/gateway_config.py" --agent-port "${HTTP_AGENT_PORT[lictor]}" \
    --backend-port "$GATEWAY_BACKEND_PORT" --body-bytes "$HTTP_BODY_BYTES" --lictor-port "${GATEWAY_PORT[lictor]}" \
    --envoy-port "${GATEWAY_PORT[Envoy]}" --haproxy-port "${GATEWAY_PORT[HAProxy]}" \
    --nginx-port "${GATEWAY_PORT[nginx]}" "$@"
  spawn nginx -p "$work" -e stderr -c backend.conf
  [[ $* == --sidecar ]] || wait_for listening "$GATEWAY_BACKEND_PORT"
}

gateway_get() { # GATEWAY HOST PATH
  curl -sf -m 10 --noproxy '*' --cacert public.pem --connect-to ::127.0.0.1: "https://$2:${GATEWAY_PORT[$1]}$3"
}

gateway_start() { # GATEWAY HOST PATH; waits until a request succeeds
  local command
  case $1 in
    lictor) command=("$BIN/lictor-sidecar" --threads 1 --server "http://127.0.0.1:${HTTP_AGENT_PORT[lictor]}"
      --proxy-id gateway --log-level warn --drain 0s) ;;
    Envoy) command=("$ENVOY" --concurrency 1 -c gateway-envoy.json -l error --disable-hot-restart) ;;
    HAProxy) command=(haproxy -db -f haproxy-gateway.cfg) ;;
    nginx) command=(nginx -p "$work" -e stderr -c gateway-nginx.conf) ;;
  esac
  spawn "${launcher[@]}" taskset -c "${all_cores##*,}" "${command[@]}"
  pids[$1]=${started[-1]}
  wait_for gateway_get "$@"
}

gateway_start_all() {
  local gateway headers
  gateway_start_mesh
  for gateway in "${pairs[@]}"; do
    gateway_start "$gateway" "$GATEWAY_HOST" "$GATEWAY_PREFIX/body"
    headers=$(gateway_get "$gateway" "$GATEWAY_HOST" "$GATEWAY_PREFIX/headers") ||
      http_fail "A request through $gateway failed."
    [[ $headers == "127.0.0.1 https "?* ]] ||
      echo "**Not comparable: $gateway does not set x-forwarded-for, x-forwarded-proto and x-request-id.**" >> notes
  done
}

# The number of TCP connections that this network namespace has accepted.
gateway_accepted_connections() { awk '$1 == "Tcp:" && $7 ~ /^[0-9]/ { print $7 }' /proc/net/snmp; }

# Fails if the last h2load run used other protocols or another number of connections than intended.
gateway_check_round() { # GATEWAY ALPN UNIT ACCEPTED-CONNECTIONS
  local requests
  if ! grep -qx 'TLS Protocol: TLSv1.3' h2load.out || ! grep -qx "Application protocol: $2" h2load.out; then
    http_fail "$1 did not negotiate TLS 1.3 and $2:" "$(grep -i protocol h2load.out)"
  fi
  requests=$(awk '/^requests:/ { print $2 }' h2load.out)
  [ "$3" = connection ] || requests=0
  # The margin covers the clients' first connections and the growth of the backend pool.
  (($4 >= requests && $4 <= requests + 256)) ||
    http_fail "The round of $1 opened $4 connections; expected $requests to $((requests + 256))."
}

gateway_compare_throughput() { # PREFIX LABEL ALPN UNIT WARM-UP-COUNT H2LOAD-OPTION...
  local request_origin=https://$GATEWAY_HOST request_path=$GATEWAY_PREFIX/body h2load_options
  local options=(--groups X25519 --tls13-ciphers TLS_AES_128_GCM_SHA256 --npn-list "$3" "${@:6}")
  local gateway series accepted
  gateway_start_all
  for gateway in "${pairs[@]}"; do
    h2load_options=("${options[@]}" --connect-to "127.0.0.1:${GATEWAY_PORT[$gateway]}")
    http_warm_up "gateway-$1-$gateway" "$gateway" "${GATEWAY_PORT[$gateway]}" "$5"
  done
  for _ in $(seq "$ROUNDS"); do
    for gateway in "${pairs[@]}"; do
      series=gateway-$1-$gateway accepted=$(gateway_accepted_connections)
      h2load_options=("${options[@]}" --connect-to "127.0.0.1:${GATEWAY_PORT[$gateway]}")
      http_measure "$series" "$gateway" "${GATEWAY_PORT[$gateway]}" "$SECONDS_EACH"
      gateway_check_round "$gateway" "$3" "$4" $(($(gateway_accepted_connections) - accepted))
      http_calculate "1e6 / $(tail -n 1 "$series.cpu")" >> "$series.efficiency"
      http_calculate "${last_rate[$series]} * $(tail -n 1 "$series.cpu") / 1e4" >> "$series.use"
      gateway_memory_mib VmRSS "$gateway" >> "$series.rss"
    done
  done
  http_add_row "$2 $4s/s" "gateway-$1" rate 0
  http_add_row "$2 $4s per CPU-second" "gateway-$1" efficiency 0
  http_add_row "$2 CPU per $4, µs" "gateway-$1" cpu 1
  http_add_row "$2 CPU use, % of one core" "gateway-$1" use 0
  http_add_row "$2 RSS, MiB" "gateway-$1" rss 1
}

gateway_mode_http1() { gateway_compare_throughput http1 HTTP/1.1 http/1.1 request 8192 -c 32; }

gateway_mode_http2() { gateway_compare_throughput http2 HTTP/2 h2 request 8192 -c 4 -m 16; }

# h2load reconnects after each response, and does not resume TLS sessions.
gateway_mode_connections() {
  gateway_compare_throughput connections "New TLS" http/1.1 connection 512 -c 32 -H 'connection: close'
}

gateway_mode_latency() {
  local gateway latency
  gateway_start_all
  for _ in $(seq "$ROUNDS"); do
    for gateway in "${pairs[@]}"; do
      latency=$(http_paced_latency "${GATEWAY_PORT[$gateway]}" "$GATEWAY_LATENCY_RATE" \
        --host "$GATEWAY_HOST" --path "$GATEWAY_PREFIX/body" --ca-file public.pem)
      http_calculate "${latency% *} / 1000" >> "gateway-latency-$gateway.p50"
      http_calculate "${latency#* } / 1000" >> "gateway-latency-$gateway.p99"
    done
  done
  http_add_row "p50 latency at $GATEWAY_LATENCY_RATE requests/s, ms" gateway-latency p50 2
  http_add_row "p99 latency at $GATEWAY_LATENCY_RATE requests/s, ms" gateway-latency p99 2
}

# The rules admit only the client's address, and its rate stays below their limit.
gateway_write_access_rules() { # COUNT-OF-NETWORKS
  local url=http://127.0.0.1:${HTTP_AGENT_PORT[lictor]}/v1/config
  curl -sf --noproxy '*' "$url/api-gateway/gateway" |
    jq --argjson count "$1" 'del(.Status) | .Listeners[0].Access = if $count == 0 then null else {
      AllowedNetworks: ([range(1; $count) | "10.\(. / 256 | floor).\(. % 256).0/25"] + ["127.0.0.1"]),
      RateLimit: {Requests: 1000000}} end' |
    curl -sf --noproxy '*' -o /dev/null -X PUT --data-binary @- "$url" || http_fail "Writing the access rules failed."
}

gateway_measure_access_round() { # VARIANT BINARIES COUNT-OF-NETWORKS
  local port=${GATEWAY_PORT[lictor]} status expected=200
  gateway_write_access_rules "$3"
  BIN=$2 gateway_start lictor "$GATEWAY_HOST" "$GATEWAY_PREFIX/body"
  [ "$3" = 0 ] || expected=403
  status=$(curl -sk --noproxy '*' --interface 127.0.0.2 -o /dev/null -w '%{http_code}' \
    --connect-to ::127.0.0.1: "https://$GATEWAY_HOST:$port$GATEWAY_PREFIX/body")
  [ "$status" = "$expected" ] || http_fail "Another client got the status $status; expected $expected."
  http_warm_up "gateway-access-$1" lictor "$port" 8192
  http_measure "gateway-access-$1" lictor "$port" "$SECONDS_EACH"
  kill "${pids[lictor]}"
  wait "${pids[lictor]}" || true
}

gateway_print_access_ratio() { # LABEL VARIANT BASELINE
  paste "gateway-access-$2.cpu" "gateway-access-$3.cpu" | awk '{ print $1 / $2 }' > ratios
  echo "CPU per request, $1: $(median < ratios) ($(spread < ratios))"
}

gateway_mode_access() {
  local request_origin=https://$GATEWAY_HOST request_path=$GATEWAY_PREFIX/body
  local h2load_options=(--npn-list http/1.1 -c 32 --connect-to "127.0.0.1:${GATEWAY_PORT[lictor]}")
  gateway_start_mesh
  for _ in $(seq "$ROUNDS"); do
    gateway_measure_access_round rules "$BIN" 10000
    gateway_measure_access_round plain "$BIN" 0
    [ -z "${BEFORE:-}" ] || gateway_measure_access_round before "$BEFORE" 0
  done
  gateway_print_access_ratio "with access rules / without" rules plain
  [ -z "${BEFORE:-}" ] || gateway_print_access_ratio "this build / BEFORE" plain before
}

gateway_measure_scale() { # SHAPE
  local routes=${ROUTES:-5000} write_seconds rss delays
  local scale=(python3 "$here/gateway_scale.py" --shape "$1" --routes "$routes" --changes "${CHANGES:-50}"
    --services "$GATEWAY_SCALE_SERVICES" --agent-port "${HTTP_AGENT_PORT[lictor]}"
    --gateway-port "${GATEWAY_PORT[lictor]}")
  gateway_start_mesh --services "$GATEWAY_SCALE_SERVICES" --no-routes
  write_seconds=$(seconds "${scale[@]}" write)
  gateway_start lictor host-0.bench.test /route/0/body
  "${scale[@]}" request || http_fail
  rss=$(gateway_memory_mib VmRSS lictor)
  delays=$("${scale[@]}" change) || http_fail
  echo "| $routes $1 | $write_seconds | $rss | $(gateway_memory_mib VmRSS lictor)" \
    "| $(gateway_memory_mib VmHWM lictor) | ${delays/ / | } |" >> scale-rows
}

gateway_mode_hosts() { gateway_measure_scale hosts; }

gateway_mode_paths() { gateway_measure_scale paths; }

gateway_print_scale_table() {
  printf '\n| Routes in lictor | Writing all routes, s | RSS after a request to each route, MiB '
  printf '| RSS after the changes, MiB | Peak RSS, MiB | Change p50, ms | Change p99, ms |\n'
  echo '|---|---|---|---|---|---|---|'
  cat scale-rows
}

gateway_check_settings() { # MODE...
  local name
  for name in "$@"; do
    declare -F "gateway_mode_$name" > /dev/null ||
      { echo "Unknown mode '$name'. Use http1, http2, connections, latency, access, downloads, upload, hosts or paths." >&2; exit 2; }
  done
  for name in "${pairs[@]}"; do
    [ -n "${GATEWAY_PORT[$name]:-}" ] ||
      { echo "Unknown gateway '$name' in GATEWAYS. Use lictor, Envoy, HAProxy or nginx." >&2; exit 2; }
  done
  [[ $all_cores == *,* ]] || { echo "Only one core is available. The benchmark needs two." >&2; exit 2; }
  ! http_has_pair HAProxy || http_require haproxy
  http_require h2load nginx openssl curl jq taskset ${PROFILE_DIR:+perf}
}

bench_gateway() {
  # The helpers in bench-http.sh call the compared proxies pairs.
  local pairs modes mode all_cores client_cores launcher=()
  local default_modes="http1 http2 connections latency downloads upload"
  local -A pids=() last_rate=()
  read -ra pairs <<< "${GATEWAYS:-lictor Envoy HAProxy nginx}"
  [[ ${pairs[*]} != *lictor* ]] || default_modes+=" access hosts paths"
  read -ra modes <<< "${MODES:-$default_modes}"
  all_cores=$(python3 -c 'import os; print(*sorted(os.sched_getaffinity(0)), sep=",")')
  client_cores=${all_cores%,*}
  gateway_check_settings "${modes[@]}"
  [ -z "${PROFILE_DIR:-}" ] || mkdir -p "$PROFILE_DIR"
  openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2 -subj /CN=bench.test \
    -addext 'subjectAltName=DNS:*.bench.test' -keyout public.key -out public.pem 2>> "$work/log" || http_fail
  touch notes
  # Each mode starts its own processes, so no figure depends on an earlier mode.
  for mode in "${modes[@]}"; do
    echo "Measuring $mode" >&2
    "gateway_mode_$mode"
    stop_all
  done
  gateway_pin_shell "$all_cores"
  [ ! -f rows ] || http_print_table
  [ ! -f scale-rows ] || gateway_print_scale_table
}
