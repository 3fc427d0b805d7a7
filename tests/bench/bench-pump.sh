# Modes of `sidecar` whose load, and application, is pump.rs:
#   cps       new connections with one request each, 16 at a time
#   full      the same with a handshake for each: clients reset theirs, and what was reset is not used again
#   rr        round trips of 1 to 64 KiB on 8 kept connections
#   rate      what the proxies add to a round trip at a fixed rate: 2,000 a second, and half of what the first peer can
#   idle      memory of 4,000 connections that have nothing to do
#   stalled   memory when 200 downloads are not read any more
#   hole      new connections while one of two instances swallows every packet
pumped() { spawn "$LOAD_BIN/pump" serve 127.0.0.1:28030; front 28030 ours "${peers[@]}"; }
load() { "$LOAD_BIN/pump" "$2" "127.0.0.1:$1" "${@:3}"; } # PORT connections|resets|trips CLIENTS BYTES RATE SECONDS
part() { awk "BEGIN { print $SECONDS_EACH / $1 }"; }
show_load() { # NAME
  show "$1/s"
  show "  CPU us each, both proxies" .cpu
  show "  p50 us" .p50
  show "  p99 us" .p99
}
sidecar_cps() {
  pumped
  rounds load connections 16 64 0 "$(part 2)"
  show_load "new connections"
}
sidecar_full() {
  pumped
  rounds load resets 16 64 0 "$(part 2)"
  show_load "full handshakes"
}
sidecar_rr() {
  local kib
  pumped
  for kib in 1 8 16 64; do
    rounds load trips 8 $((kib * 1024)) 0 "$(part 4)"
    show_load "round trips of $kib KiB"
  done
}
sidecar_rate() {
  local most each pair which
  pumped
  read -r most _ < <(load "${port[${peers[0]}]}" trips 16 1024 0 1)
  port[direct]=28030 pids[direct]=""
  for each in 2000 "$(awk "BEGIN { printf \"%d\", $most / 2 }")"; do
    pairs=(ours "${peers[@]}" direct)
    rounds load trips 16 1024 "$each" "$(part 2)"
    pairs=(ours "${peers[@]}")
    for which in p50 p99; do
      for pair in "${pairs[@]}"; do paste "$pair.$which" "direct.$which" | awk '{ print $1 - $2 }' > "$pair.added"; done
      show "added at $each/s, $which us" .added
    done
  done
}
# memory FIELD PID...: the sum of a field of smaps_rollup or status, KiB
memory() {
  for pid in "${@:2}"; do cat "/proc/$pid/smaps_rollup" "/proc/$pid/status"; done | awk -v field="$1:" '$1 == field { sum += $2 } END { print sum }'
}
# hold PORT CONNECTIONS BYTES: opens them, reads one byte of an answer of BYTES from each, and leaves them as they are
hold() {
  rm -f held
  "$LOAD_BIN/pump" hold "127.0.0.1:$1" "$2" "$3" > held & started+=($!)
  wait_for test -s held
}
sidecar_idle() {
  # The application has those of all four pairs, and a process may be limited to 20,000 files.
  local count=4000 pair in out in_before out_before
  pumped
  for pair in "${pairs[@]}"; do
    read -r in out <<< "${pids[$pair]}"
    awk "BEGIN { print $(memory Pss "$in" "$out") / 1024 }" > "$pair"
    in_before=$(memory Private_Dirty "$in") out_before=$(memory Private_Dirty "$out")
    hold "${port[$pair]}" $count 1
    sleep 1
    awk "BEGIN { print ($(memory Private_Dirty "$out") - $out_before) / $count }" > "$pair.out"
    awk "BEGIN { print ($(memory Private_Dirty "$in") - $in_before) / $count }" > "$pair.in"
  done
  show "idle pair, PSS MiB, both proxies"
  show "  KiB per connection, outbound" .out
  show "  KiB per connection, inbound" .in
}
sidecar_stalled() {
  local pair in out
  pumped
  for pair in "${pairs[@]}"; do hold "${port[$pair]}" 200 $((1 << 30)); done
  sleep 4
  for pair in "${pairs[@]}"; do
    read -r in out <<< "${pids[$pair]}"
    awk "BEGIN { print $(memory VmHWM "$out") / 1024 }" > "$pair.out"
    awk "BEGIN { print $(memory VmHWM "$in") / 1024 }" > "$pair.in"
  done
  show "200 stalled, peak MiB, outbound" .out
  show "  peak MiB, inbound" .in
}
# Once for each pair: only the first connections meet an instance that nobody has found out about. Each has a thread of its own, so that
# none waits for another.
sidecar_hole() {
  # The relay knows one instance.
  local others=(127.0.0.1:28099) all=" ${peers[*]} "
  local -a peers=(${all/ relay / })
  nft -f - <<C
table inet hole {
  chain input {
    type filter hook input priority 0
    tcp dport 28099 drop
  }
}
C
  pumped
  ROUNDS=1 rounds load connections $((100 * SECONDS_EACH)) 64 100 "$SECONDS_EACH"
  show "beside a black hole, p50 us" .p50
  show "  p99 us" .p99
  nft delete table inet hole
}
