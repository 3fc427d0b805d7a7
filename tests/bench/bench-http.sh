# shellcheck shell=bash
# shellcheck disable=SC2154 # run.sh sources this file and sets here, work and started.
# HTTP through pairs of lictor sidecars, Envoys, HAProxies and nginx servers, in alternating rounds
# against the same application. Prints a Markdown table, and fails if any request fails.
#
# Every proxy has one worker thread and uses mTLS 1.3 with X25519. Responses have a body of 1 KiB.
# http_config.py configures lictor and Envoy. http_peers.py configures HAProxy and nginx, and lists
# the work that they omit.
#
# MODES selects the rows:
#   http1     HTTP/1.1 on 32 connections, from h2load to nginx
#   http2     HTTP/2 on 4 connections with 16 streams each, from h2load to nghttpd
#   grpc      like http2, with a gRPC message in each direction and a grpc-status trailer
#   latency   HTTP/1.1 latency over a direct connection, at half of Envoy's top rate
#   routes    like http1, with 10 and with 1,000 routes; the request matches the last route
#   memory    one idle proxy with ten HTTP upstreams; no other process shares its executable
#   idle      memory of 500 idle HTTP/1.1 connections, each after a response of 300 kB
# One round of a row takes about SECONDS_EACH for each pair.
#
# PAIRS selects the pairs. The first one is compared with the others. The pair `before` is another
# build of lictor from the directory BEFORE, and gets its own agent. The default is
# "lictor Envoy HAProxy nginx", or "lictor before" if BEFORE is set. This takes under a minute:
#   BEFORE=DIR PAIRS="lictor before Envoy HAProxy nginx" MODES=http1 SECONDS_EACH=2 tests/bench/run.sh http
#
# PROFILE_DIR=/absolute/path records the proxies with perf, and keeps the last round of each series.

HTTP_BODY_BYTES=1024
# An agent also uses the two ports after its HTTP port. Envoy gets its certificates from lictor's agent.
declare -A HTTP_AGENT_PORT=([lictor]=28500 [before]=28600)
HTTP_APP_PORT=28040
# A pair's destination listens on its base port, and its caller on the next one. The caller's
# upstreams start at the base port plus 10.
declare -A HTTP_BASE_PORT=([lictor]=28100 [Envoy]=28200 [before]=28300 [HAProxy]=28400 [nginx]=28800)

http_fail() {
  printf '%s\n' "$@" "The last lines of the log:" "$(tail -n 10 "$work/log")" >&2
  exit 1
}

http_calculate() { awk "BEGIN { printf \"%.${2:-4}f\\n\", $1 }"; } # EXPRESSION [DECIMALS]

http_upstream_port() { echo $((HTTP_BASE_PORT[$1] + 10 + ${2:-0})); } # PAIR [UPSTREAM-INDEX]

http_has_pair() { [[ " ${pairs[*]} " == *" $1 "* ]]; } # PAIR

http_start_nginx() {
  cat > nginx.conf <<EOF_NGINX
daemon off;
master_process off;
pid nginx.pid;
events { worker_connections 2000; }
http {
  access_log off;
  keepalive_requests 2000000000;
  client_header_buffer_size 8k;
  server {
    listen 127.0.0.1:$HTTP_APP_PORT;
    location / { return 200 $(printf "%0${HTTP_BODY_BYTES}d" 0); }
    location = /large { root $work; }
    location = /headers { return 200 "\$http_x_request_id \$http_x_forwarded_client_cert"; }
  }
}
EOF_NGINX
  spawn nginx -p "$work" -e stderr -c nginx.conf
}

http_start_nghttpd() { # OPTION...
  mkdir -p site/bench.Echo
  printf "%0${HTTP_BODY_BYTES}d" 0 > site/body
  # A gRPC message starts with a flag byte and a length of four bytes.
  printf '\0\0\0\0\x64%0100d' 0 > request.grpc
  printf '\0\0\0\x03\xfb%01019d' 0 > site/bench.Echo/call.grpc
  echo "application/grpc grpc" > mime.types
  spawn nghttpd --no-tls --address 127.0.0.1 --htdocs site --mime-types-file mime.types "$@" \
    "$HTTP_APP_PORT"
}

http_binaries() { if [ "$1" = before ]; then echo "$BEFORE"; else echo "$BIN"; fi; } # PAIR

http_start_empty_agent() { # PAIR [AGENT-OPTION...]
  local agent_port=${HTTP_AGENT_PORT[$1]}
  spawn "$(http_binaries "$1")/lictor" agent -dev -bind 127.0.0.1 -log-level error \
    -http-port "$agent_port" -server-port $((agent_port + 1)) -serf-lan-port $((agent_port + 2)) \
    -dns-port -1 -grpc-port -1 -grpc-tls-port -1 -serf-wan-port -1 "${@:2}"
  wait_for curl -sf "127.0.0.1:$agent_port/v1/agent/ready"
}

http_configure() { # SCRIPT PAIR HTTP-CONFIG-OPTION...
  python3 "$here/$1" --pair "$2" --agent-port "${HTTP_AGENT_PORT[$2]:-${HTTP_AGENT_PORT[lictor]}}" \
    --app-port "$HTTP_APP_PORT" --base-port "${HTTP_BASE_PORT[$2]}" "${@:3}"
}

# Starts the agents, and configures every pair.
http_start_agents() { # HTTP-CONFIG-OPTION...
  local pair
  http_start_empty_agent lictor
  http_configure http_config.py lictor "$@"
  ! http_has_pair before || http_start_empty_agent before
  for pair in "${pairs[@]}"; do
    case $pair in
      before | Envoy) http_configure http_config.py "$pair" "$@" ;;
      HAProxy | nginx) http_configure http_peers.py "$pair" "$@" ;;
    esac
  done
}

http_start_proxy() { # PAIR SERVICE
  local command
  case $1 in
    Envoy) command=("$ENVOY" --concurrency 1 -c "envoy-$2.json" -l error --disable-hot-restart) ;;
    HAProxy) command=(haproxy -db -f "haproxy-$2.cfg") ;;
    nginx) command=(nginx -p "$work" -e stderr -c "nginx-$2.conf") ;;
    *) command=("$(http_binaries "$1")/lictor-sidecar" --threads 1
      --server "http://127.0.0.1:${HTTP_AGENT_PORT[$1]}" --sidecar-for "$2" --log-level error --drain 0s) ;;
  esac
  spawn "${launcher[@]}" "${command[@]}"
}

http_start_pairs() { # HTTP-CONFIG-OPTION...
  local pair
  http_start_agents "$@"
  wait_for listening "$HTTP_APP_PORT"
  for pair in "${pairs[@]}"; do
    http_start_proxy "$pair" api
    wait_for listening "${HTTP_BASE_PORT[$pair]}"
    http_start_proxy "$pair" web
    pids[$pair]="${started[*]: -2}"
    wait_for listening "$(http_upstream_port "$pair")"
  done
}

# A pair that forwards HTTP as TCP does less work, so its figures are not comparable.
http_warn_about_missing_headers() {
  local pair headers
  for pair in "${pairs[@]}"; do
    headers=$(curl -s -m 10 "127.0.0.1:$(http_upstream_port "$pair")/headers") || true
    [[ $headers == ?*" By="*Hash=*Cert=*Chain=*Subject=*URI=* ]] ||
      echo "**Not comparable: $pair does not set x-request-id and x-forwarded-client-cert.**" >> notes
  done
}

# Sends COUNT requests, and appends the rate to SERIES.rate and the pair's CPU microseconds per
# request to SERIES.cpu. The caller sets request_path, h2load_options and optionally request_origin.
# A fixed count leaves no request unfinished, so the received bytes must match exactly. That check
# also finds gRPC errors, which have status 200 and no body.
http_send() { # SERIES PAIR PORT COUNT
  local series=$1 count=$4 cpu_before proxies profiler=()
  read -ra proxies <<< "${pids[$2]}"
  [ -z "${PROFILE_DIR:-}" ] ||
    profiler=(perf record -q -g -o "$PROFILE_DIR/$series.data" -p "${pids[$2]/ /,}" --)
  cpu_before=$(cpu "${proxies[@]}")
  "${profiler[@]}" h2load -n "$count" --connection-inactivity-timeout 10 "${h2load_options[@]}" \
    "${request_origin:-http://127.0.0.1}:$3$request_path" > h2load.out 2>&1 || http_fail "$(cat h2load.out)"
  http_calculate "($(cpu "${proxies[@]}") - $cpu_before) * 1e6 / $count" >> "$series.cpu"
  if ! grep -q " $count succeeded, 0 failed, 0 errored, 0 timeout" h2load.out ||
    ! grep -q "^status codes: $count 2xx" h2load.out ||
    ! grep -qF "($((count * HTTP_BODY_BYTES))) data" h2load.out; then
    http_fail "Requests failed in $series:" "$(grep -E '^(requests|status|traffic)' h2load.out)"
  fi
  awk '/^finished in/ { print $4 }' h2load.out >> "$series.rate"
}

# Opens the pair's connections, and estimates the rate for http_measure.
http_warm_up() { # SERIES PAIR PORT [COUNT]
  local count
  for count in 256 "${4:-4096}"; do PROFILE_DIR='' http_send "$1.warm-up" "$2" "$3" "$count"; done
  last_rate[$1]=$(tail -n 1 "$1.warm-up.rate")
}

http_measure() { # SERIES PAIR PORT SECONDS
  http_send "$1" "$2" "$3" "$(http_calculate "${last_rate[$1]} * $4 + 64" 0)"
  last_rate[$1]=$(tail -n 1 "$1.rate")
}

# Adds a table row from the files PREFIX-PAIR.SUFFIX, which hold one number per round.
http_add_row() { # LABEL PREFIX SUFFIX DECIMALS
  local pair middle lowest highest medians=() row="| $1 |" ratio_format=' %.2f |'
  for pair in "${pairs[@]}"; do
    middle=$(median < "$2-$pair.$3")
    read -r lowest _ highest <<< "$(spread < "$2-$pair.$3")"
    row+=$(printf ' %.*f (%.*f to %.*f) |' "$4" "$middle" "$4" "$lowest" "$4" "$highest")
    medians+=("$middle")
  done
  # Two builds differ by a few percent at most.
  ! http_has_pair before || ratio_format=' %.3f |'
  # Noise can make an added latency zero or negative.
  for middle in "${medians[@]:1}"; do
    row+=$(awk -v ours="${medians[0]}" -v peer="$middle" -v format="$ratio_format" \
      'BEGIN { if (ours > 0 && peer > 0) printf format, ours / peer; else printf " n/a |" }')
  done
  echo "$row" >> rows
}

http_print_table() {
  local pair columns=(Measurement "${pairs[@]}")
  for pair in "${pairs[@]:1}"; do columns+=("${pairs[0]} / $pair"); done
  printf '\n|%s\n|%s\n' "$(printf ' %s |' "${columns[@]}")" "$(printf -- '---|%.0s' "${columns[@]}")"
  cat rows
  echo
  sort -u notes
  rm rows notes
}

http_compare_throughput() { # PREFIX LABEL
  local pair
  for pair in "${pairs[@]}"; do http_warm_up "$1-$pair" "$pair" "$(http_upstream_port "$pair")"; done
  for _ in $(seq "$ROUNDS"); do
    for pair in "${pairs[@]}"; do
      http_measure "$1-$pair" "$pair" "$(http_upstream_port "$pair")" "$SECONDS_EACH"
    done
  done
  http_add_row "$2 requests/s" "$1" rate 0
  http_add_row "$2 CPU per request, both proxies, µs" "$1" cpu 1
  http_has_pair before || return 0
  # The machine's speed drifts between rounds by more than two builds differ.
  local row="| $2 CPU per request, median ratio within a round |"
  for pair in "${pairs[@]}"; do row+=" |"; done
  for pair in "${pairs[@]:1}"; do
    row+=" $(paste "$1-${pairs[0]}.cpu" "$1-$pair.cpu" | awk '{ print $1 / $2 }' | median) |"
  done
  echo "$row" >> rows
}

http_mode_http1() {
  local request_path=/body h2load_options=(--h1 -c 32)
  http_start_nginx
  http_start_pairs --protocol http
  http_warn_about_missing_headers
  "$http_comparison" http1 HTTP/1.1
}

http_mode_http2() {
  local request_path=/body h2load_options=(-c 4 -m 16)
  http_start_nghttpd
  http_start_pairs --protocol http2
  "$http_comparison" http2 HTTP/2
}

http_mode_grpc() {
  local request_path=/bench.Echo/call.grpc
  local h2load_options=(-c 4 -m 16 -d request.grpc -H 'content-type: application/grpc' -H 'te: trailers')
  http_start_nghttpd --trailer 'grpc-status: 0'
  http_start_pairs --protocol grpc
  "$http_comparison" grpc gRPC
}

http_paced_latency() { # PORT RATE [HTTP-LATENCY-OPTION...]; prints p50 and p99 in microseconds
  python3 "$here/http_latency.py" --port "$1" --rate "$2" --body-bytes "$HTTP_BODY_BYTES" \
    --seconds "$(http_calculate "$SECONDS_EACH * 2 / 3")" "${@:3}" || http_fail "Requests to port $1 failed."
}

http_mode_latency() {
  local request_path=/body h2load_options=(--h1 -c 32)
  local pair reference=${pairs[-1]} rate direct proxied
  ! http_has_pair Envoy || reference=Envoy
  http_start_nginx
  http_start_pairs --protocol http
  http_warn_about_missing_headers
  for pair in "${pairs[@]}"; do http_warm_up "top-$pair" "$pair" "$(http_upstream_port "$pair")"; done
  if [ -f "http1-$reference.rate" ]; then
    rate=$(median < "http1-$reference.rate")
  else
    http_measure "top-$reference" "$reference" "$(http_upstream_port "$reference")" "$SECONDS_EACH"
    rate=${last_rate[top-$reference]}
  fi
  rate=$(http_calculate "$rate / 2" 0)
  for _ in $(seq "$ROUNDS"); do
    direct=$(http_paced_latency "$HTTP_APP_PORT" "$rate")
    for pair in "${pairs[@]}"; do
      proxied=$(http_paced_latency "$(http_upstream_port "$pair")" "$rate")
      http_calculate "(${proxied% *} - ${direct% *}) / 1000" >> "latency-$pair.p50"
      http_calculate "(${proxied#* } - ${direct#* }) / 1000" >> "latency-$pair.p99"
    done
  done
  http_add_row "Added p50 latency at $rate requests/s, ms" latency p50 2
  http_add_row "Added p99 latency at $rate requests/s, ms" latency p99 2
}

http_mode_routes() {
  local request_path=/route/0000/body h2load_options=(--h1 -c 32)
  local counts=(10 1000) pair index
  http_start_nginx
  http_start_pairs --protocol http --route-counts "${counts[@]}"
  for pair in "${pairs[@]}"; do
    for index in 0 1; do
      wait_for listening "$(http_upstream_port "$pair" $index)"
      http_warm_up "routes${counts[index]}-$pair" "$pair" "$(http_upstream_port "$pair" $index)"
    done
  done
  for _ in $(seq "$ROUNDS"); do
    for pair in "${pairs[@]}"; do
      for index in 0 1; do
        http_measure "routes${counts[index]}-$pair" "$pair" "$(http_upstream_port "$pair" $index)" \
          "$(http_calculate "$SECONDS_EACH / 2")"
      done
      http_calculate "$(tail -n 1 "routes1000-$pair.cpu") / $(tail -n 1 "routes10-$pair.cpu")" \
        >> "routes-$pair.growth"
    done
  done
  http_add_row "CPU per request with 10 routes, both proxies, µs" routes10 cpu 1
  http_add_row "CPU per request with 1,000 routes, both proxies, µs" routes1000 cpu 1
  http_add_row "CPU per request, 1,000 routes relative to 10" routes growth 2
}

http_mode_memory() {
  local pair index field
  for _ in $(seq "$ROUNDS"); do
    http_start_agents --protocol http --idle-upstreams 10
    for pair in "${pairs[@]}"; do
      http_start_proxy "$pair" web
      pids[$pair]=${started[-1]}
      for index in {0..9}; do wait_for listening "$(http_upstream_port "$pair" "$index")"; done
    done
    sleep "$SECONDS_EACH"
    for pair in "${pairs[@]}"; do
      for field in Pss Anonymous; do
        http_calculate "$(memory $field "${pids[$pair]}") / 1024" >> "memory-$pair.$field"
      done
    done
    stop_all
  done
  http_add_row "Idle proxy with ten HTTP upstreams, PSS, MiB" memory Pss 1
  http_add_row "Idle proxy with ten HTTP upstreams, anonymous memory, MiB" memory Anonymous 1
}

http_mode_idle() {
  local pair
  truncate -s 300000 "$work/large"
  for _ in $(seq "$ROUNDS"); do
    http_start_nginx
    http_start_pairs --protocol http
    for pair in "${pairs[@]}"; do
      python3 "$here/http_idle.py" --port "$(http_upstream_port "$pair")" --process "${pids[$pair]#* }" \
        >> "idle-$pair.kib" || http_fail "Requests through $pair failed."
    done
    stop_all
  done
  http_add_row "Idle HTTP/1.1 connection in the caller's proxy, KiB" idle kib 1
}

http_require() { # PROGRAM...
  local name
  for name in "$@"; do
    command -v "$name" > /dev/null ||
      { echo "$name is not installed. tests/bench/run.sh lists the packages." >&2; exit 2; }
  done
}

http_check_settings() { # MODE...
  local name
  for name in "$@"; do
    declare -F "http_mode_$name" > /dev/null ||
      { echo "Unknown mode '$name'. Use http1, http2, grpc, latency, routes, memory or idle." >&2; exit 2; }
  done
  for name in "${pairs[@]}"; do
    [ -n "${HTTP_BASE_PORT[$name]:-}" ] ||
      { echo "Unknown pair '$name' in PAIRS. Use lictor, before, Envoy, HAProxy or nginx." >&2; exit 2; }
  done
  if http_has_pair before && [ -z "${BEFORE:-}" ]; then
    echo "The pair 'before' needs another build. Set BEFORE to its directory." >&2
    exit 2
  fi
  ! http_has_pair HAProxy || http_require haproxy
  http_require h2load nghttpd nginx openssl ${PROFILE_DIR:+perf}
}

http_run_modes() {
  local mode
  http_check_settings "${modes[@]}"
  [ -z "${PROFILE_DIR:-}" ] || mkdir -p "$PROFILE_DIR"
  ! http_has_pair Envoy || find_envoy
  TRUST=bench.consul certificates >> "$work/log" 2>&1 || http_fail "Failed to create the certificates."
  touch notes
  # Each row starts its own processes, so no figure depends on an earlier row.
  for mode in "${modes[@]}"; do
    echo "Measuring $mode" >&2
    "http_mode_$mode"
    stop_all
  done
  http_print_table
}

bench_http() {
  local pairs modes default_pairs="lictor Envoy HAProxy nginx" launcher=() http_comparison=http_compare_throughput
  local -A pids=() last_rate=()
  [ -z "${BEFORE:-}" ] || default_pairs="lictor before"
  read -ra pairs <<< "${PAIRS:-$default_pairs}"
  read -ra modes <<< "${MODES:-http1 http2 grpc latency routes memory idle}"
  http_run_modes
}
