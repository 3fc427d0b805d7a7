# shellcheck shell=bash disable=SC2154 # run.sh sources this file and sets the variables
# Failover of a sidecar's upstream to another datacenter, in lictor and in Consul, with the servers of bench-replication.sh.
# Services register with a follower. A round is one failover of each upstream.
# Consul's built-in proxy ignores resolvers, so the comparison uses a prepared query upstream. It runs the query for each connection.
#   CONSUL=PATH, as in bench-consul.sh

# Registers a service with a TTL check of the same name, and starts its sidecar in the network namespace of the process PID.
datacenters_service() { # PROGRAM AGENT-ADDRESS PID NAME SIDECAR-PORT UPSTREAMS
  wait_for curl -sf -X PUT "$2:8500/v1/agent/service/register" -d "$(jq -n --arg name "$4" --argjson port "$5" --argjson upstreams "$6" '
    {Name: $name, Port: 28020, Connect: {SidecarService: {Port: $port, Proxy: {Upstreams: $upstreams},
      Check: {CheckID: $name, TTL: "1h", Status: "passing"}}}}')"
  spawn nsenter --net --target "$3" "$1" connect proxy -sidecar-for "$4" -http-addr "$2:8500" -log-level error
}

# Starts `api` in both datacenters and `web` in dc1. The sidecars use PORT and PORT + 1.
datacenters_mesh() { # PROGRAM AGENT-IN-DC1 AGENT-IN-DC2 PORT UPSTREAMS
  wait_for curl -sf "$2:8500/v1/query" -d '{"Name": "nearest", "Service": {"Service": "api", "Failover": {"Datacenters": ["dc2"]}}}'
  wait_for curl -sf "$3:8500/v1/agent/connect/ca/leaf/api"
  datacenters_service "$1" "$2" $$ api "$4" '[]'
  datacenters_service "$1" "$3" "$secondary" api "$4" '[]'
  datacenters_service "$1" "$2" $$ web $(($4 + 1)) "$5"
}

bench_datacenters() {
  local ours=10.1.0 peer=10.2.0 secondary subnet our_agent peer_agent
  local query='"DestinationType": "prepared_query", "DestinationName": "nearest"'
  replication_link
  replication_servers "$BIN/lictor" $ours 1 $$
  replication_servers "$CONSUL" $peer 1 $$
  for subnet in $ours $peer; do wait_for curl -sf -X PUT "$subnet.11:8500/v1/kv/ready"; done
  replication_servers "$BIN/lictor" $ours 2 "$secondary"
  replication_servers "$CONSUL" $peer 2 "$secondary"
  for subnet in $ours $peer; do wait_for curl -sf -X PUT "$subnet.21:8500/v1/kv/ready"; done
  spawn "$BIN/lictor" demo app -listen 127.0.0.1:28020 -prefix dc1
  spawn nsenter --net --target "$secondary" "$BIN/lictor" demo app -listen 127.0.0.1:28020 -prefix dc2

  our_agent=$(replication_follower $ours 1) peer_agent=$(replication_follower $peer 1)
  wait_for curl -sf -X PUT "$our_agent:8500/v1/config" \
    -d '{"Kind": "service-resolver", "Name": "api", "Failover": {"*": {"Datacenters": ["dc2"]}}}'
  datacenters_mesh "$BIN/lictor" "$our_agent" "$(replication_follower $ours 2)" 21000 \
    "[{\"DestinationName\": \"api\", \"LocalBindPort\": 28031}, {$query, \"LocalBindPort\": 28032}]"
  datacenters_mesh "$CONSUL" "$peer_agent" "$(replication_follower $peer 2)" 21010 "[{$query, \"LocalBindPort\": 28033}]"
  python3 "$here/datacenters.py" --rounds "$ROUNDS" --upstream "lictor, resolver" "$our_agent" 28031 \
    --upstream "lictor, prepared query" "$our_agent" 28032 --upstream "Consul, prepared query" "$peer_agent" 28033
  ip link delete wan
  stop_all
  rm -rf "$work/replication"
}
