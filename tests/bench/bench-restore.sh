# shellcheck shell=bash disable=SC2154 # run.sh sources this file and sets the variables
# How long lictor and Consul take to restore the same snapshot, which Consul saved. Each restores with its own command into its
# own single server with a data directory. About a minute with the default of 5 rounds.
#   CONSUL=PATH, as in bench-consul.sh    KEYS=100000    INSTANCES=10000
restore_server() { # PROGRAM ADDRESS
  spawn "$1" agent -server -bootstrap-expect 1 -node server -bind "$2" -client "$2" -data-dir "$work/restore-$2" -log-level err \
    -hcl 'disable_update_check = true performance { raft_multiplier = 1 }'
}
bench_restore() {
  local ours=127.0.0.1 peer=127.0.0.2
  local keys=${KEYS:-100000} instances=${INSTANCES:-10000} address
  restore_server "$BIN/lictor" $ours
  restore_server "$CONSUL" $peer
  for address in $ours $peer; do wait_for curl -sf -X PUT "$address:8500/v1/kv/ready"; done
  {
    # Consul accepts 64 operations in a transaction, and a node with ten instances takes 21.
    MAX_OPERATIONS=64 python3 "$here/fill.py" $peer:8500 keys "$keys"
    python3 "$here/fill.py" $peer:8500 catalog $((instances / 10)) "$instances"
    "$CONSUL" snapshot save -http-addr $peer:8500 consul.snap
  } >> "$work/log"
  for _ in $(seq "$ROUNDS"); do
    seconds "$BIN/lictor" snapshot restore -http-addr $ours:8500 consul.snap >> restore.ours
    seconds "$CONSUL" snapshot restore -http-addr $peer:8500 consul.snap >> restore.peer
  done
  [ "$(curl -sf "$ours:8500/v1/kv/keys/?keys" | jq length)" = "$keys" ] || { echo "lictor lost keys" >&2; exit 1; }
  PEER=Consul compare "restore of $keys keys, s" restore.ours restore.peer
}
