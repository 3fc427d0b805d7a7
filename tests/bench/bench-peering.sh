# shellcheck shell=bash disable=SC2154 # run.sh sources this file and sets the variables
# A health change across a cluster peering, with 1,000 exported services, in lictor and in Consul. Each has an exporter and an
# importer of one server, without ACLs. Only lictor runs sidecars, because Consul's built-in proxy cannot call a peer.
#   CONSUL=PATH, as in bench-consul.sh

peering_server() { # PROGRAM ADDRESS DATACENTER
  spawn "$1" agent -server -bootstrap-expect 1 -datacenter "$3" -node "$3" -bind "$2" -client "$2" \
    -data-dir "$work/peering/$2" -log-level err -hcl 'connect { enabled = true } peering { enabled = true }
      ports { grpc_tls = 8503 } disable_update_check = true performance { raft_multiplier = 1 }'
}

bench_peering() {
  local ours=127.0.1 peer=127.0.2 address
  peering_server "$BIN/lictor" $ours.1 exporter
  peering_server "$BIN/lictor" $ours.2 importer
  peering_server "$CONSUL" $peer.1 exporter
  peering_server "$CONSUL" $peer.2 importer
  for address in {$ours,$peer}.{1,2}; do wait_for curl -sf "$address:8500/v1/agent/connect/ca/leaf/ready"; done
  replication_sidecar $ours.1 $$
  datacenters_service "$BIN/lictor" $ours.2 $$ caller 21001 \
    '[{"DestinationName": "destination-0", "DestinationPeer": "exporter", "LocalBindPort": 28031}]'
  python3 "$here/peering.py" --rounds "$ROUNDS" --seconds "$SECONDS_EACH" --upstream-port 28031 \
    --lictor $ours.{1,2} --consul $peer.{1,2} || { tail -20 "$work/log" >&2; exit 1; }
  stop_all
  rm -rf "$work/peering"
}
