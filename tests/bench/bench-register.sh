# Services with a TTL check on one client agent of one server: how many per second the server's catalog comes to have when they are
# registered over HTTP, and how long it takes from the start of an agent with a definition file for each. With BEFORE two builds
# alternate; wanted is 20 times the rate of commit f4d6c53, so flags and keys are only those that it knows.
#   SERVICES=2000, at most 4096, which is what an agent takes over HTTP (limits.max_checks)
register_agent() { # BIN NODE ADDRESS [FLAG]...
  spawn "$1/lictor" agent -node "$2" -bind "$3" -client "$3" -data-dir "$data/$2" -log-level error "${@:4}"
}
has_leader() { curl -sf "$1:8500/v1/status/leader" | grep -q :; }
register_round() { # WHO BIN
  # A new directory, because ext4 creates files slowly after many deletions.
  local data; data=$(mktemp -d -p "$work")
  register_agent "$2" server 127.0.0.2 -server -bootstrap-expect 1
  wait_for has_leader 127.0.0.2
  register_agent "$2" http 127.0.0.3 -retry-join 127.0.0.2
  wait_for has_leader 127.0.0.3
  python3 "$here/fill.py" 127.0.0.3:8500 register "$SERVICES" 127.0.0.2:8500 >> "$1.rate"
  register_agent "$2" files 127.0.0.4 -retry-join 127.0.0.2 -config-dir "$work/services"
  seconds python3 "$here/fill.py" 127.0.0.2:8500 wait "$SERVICES" file >> "$1.start"
  stop_all
}
bench_register() {
  local SERVICES=${SERVICES:-2000} PEER=${PEER:-before} i
  mkdir services
  rm -f ours.* peer.*
  for i in $(seq "$SERVICES"); do
    echo "{\"service\":{\"name\":\"file$i\",\"port\":80,\"check\":{\"ttl\":\"1h\",\"status\":\"passing\"}}}" > "services/$i.json"
  done
  for _ in $(seq "$ROUNDS"); do
    register_round ours "$BIN"
    [ -z "${BEFORE:-}" ] || register_round peer "$BEFORE"
  done
  if [ -n "${BEFORE:-}" ]; then
    compare "services registered/s" ours.rate peer.rate
    compare "start with $SERVICES files, s" ours.start peer.start
  else
    echo "services registered/s $(median < ours.rate) ($(spread < ours.rate)), start with $SERVICES files $(median < ours.start) s ($(spread < ours.start))"
  fi
}
