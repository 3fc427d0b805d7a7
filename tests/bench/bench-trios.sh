# shellcheck shell=bash
# Two builds of lictor side by side, each with three servers: the latency of one client's writes, and the CPU time of idle servers.
# BIN is the build under test, and BEFORE is the directory of the other build.
# shellcheck disable=SC2154 # run.sh sets $work and $started

# start_trio BIN NETWORK: starts servers at NETWORK.2 to NETWORK.4
start_trio() {
  local i
  for i in 2 3 4; do
    spawn "$1/lictor" agent -server -bootstrap-expect 3 -node "server$i" -bind "$2.$i" -client "$2.$i" -data-dir "$work/trio/$2.$i" \
      -retry-join "$2.2" -retry-join "$2.3" -log-level error -grpc-port -1 -grpc-tls-port -1 -serf-wan-port -1
    pids[$2]+=" ${started[-1]}"
  done
  for i in 2 3 4; do wait_for curl -sf "$2.$i:8500/v1/agent/ready"; done
}

# trio_cpu NETWORK: prints the nanoseconds that all threads of the three servers have run
trio_cpu() {
  local pid
  for pid in ${pids[$1]}; do cat /proc/"$pid"/task/*/schedstat; done | awk '{ sum += $1 } END { printf "%.0f", sum }'
}

bench_trios() {
  local -A pids=() network=([ours]=127.0.1 [peer]=127.0.2) idle_start=()
  local who leader idle_seconds=10
  export PEER=before
  start_trio "$BIN" "${network[ours]}"
  start_trio "$BEFORE" "${network[peer]}"
  cat > put.lua <<'LUA'
function request() n = (n or 0) + 1; return wrk.format("PUT", "/v1/kv/bench/" .. n % 1000, {}, string.rep("x", 256) .. n) end
function done(_, latency) print("median_us " .. latency:percentile(50)) end
LUA
  rm -f ours* peer*
  # Let the election and the first gossip rounds end before measuring idle time.
  sleep "$idle_seconds"
  for _ in $(seq "$ROUNDS"); do
    for who in ours peer; do idle_start[$who]=$(trio_cpu "${network[$who]}"); done
    sleep "$idle_seconds"
    for who in ours peer; do
      echo $((($(trio_cpu "${network[$who]}") - idle_start[$who]) / idle_seconds / 1000)) >> "$who.idle"
    done
  done
  compare "three idle servers, CPU us per second" ours.idle peer.idle
  for _ in $(seq "$ROUNDS"); do
    for who in ours peer; do
      leader=$(curl -sf "${network[$who]}.2:8500/v1/status/leader" | jq -r 'split(":")[0]')
      wrk -t1 -c1 -d"$SECONDS_EACH" -s put.lua "http://$leader:8500" | awk '/^median_us/ { print $2 }' >> "$who"
    done
  done
  compare "KV PUT, 1 client, median us" ours peer
}
