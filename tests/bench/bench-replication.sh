# shellcheck shell=bash disable=SC2154 # run.sh sources this file and sets the variables
# Replication of a new intention to a secondary datacenter, with 10,000 intentions stored, in lictor and in Consul. Each has two
# datacenters of three servers, without ACLs or TLS. A veth pair without delay connects the datacenters. Needs nft.
#   CONSUL=PATH, as in bench-consul.sh
#   MODES="spread single"      1,000 destinations with 10 sources each, and one destination with 10,000 sources

# Starts dcN on SUBNET.N1 to SUBNET.N3, in the network namespace of the process PID.
replication_servers() { # PROGRAM SUBNET N PID
  local address
  for address in "$2.$3"{1,2,3}; do
    nsenter --net --target "$4" ip address add "$address/24" dev wan
    spawn nsenter --net --target "$4" "$1" agent -server -bootstrap-expect 3 -datacenter "dc$3" -node "server${address##*.}" \
      -bind "$address" -client "$address" -data-dir "$work/replication/$address" -log-level err \
      -retry-join "$2.${3}1" -retry-interval 1s -retry-join-wan "$2.11" -retry-interval-wan 1s \
      -hcl 'primary_datacenter = "dc1" connect { enabled = true } disable_update_check = true performance { raft_multiplier = 1 }'
  done
}

replication_has_namespace() { [ "$(readlink "/proc/$1/ns/net")" != "$(readlink /proc/self/ns/net)" ]; }

# Creates the network namespace of dc2 and the link to it. Sets `secondary` to the PID of a process in that namespace.
replication_link() {
  spawn unshare --net sleep infinity
  secondary=${started[-1]}
  wait_for replication_has_namespace "$secondary"
  ip link add wan up type veth peer wan netns "$secondary"
  nsenter --net --target "$secondary" sh -c 'ip link set lo up && ip link set wan up'
}

# Prints the address of a follower in dcN.
replication_follower() { # SUBNET N
  if [ "$(leader_of "$1.${2}1:8500")" = "$1.${2}1" ]; then echo "$1.${2}2"; else echo "$1.${2}1"; fi
}

# Starts the service destination-0 with a sidecar on port 21000, in the network namespace of the process PID.
replication_sidecar() { # AGENT-ADDRESS PID
  spawn nsenter --net --target "$2" "$BIN/lictor" demo app -listen 127.0.0.1:28020
  wait_for curl -sf -X PUT "$1:8500/v1/agent/service/register" \
    -d '{"Name": "destination-0", "Port": 28020, "Connect": {"SidecarService": {"Port": 21000}}}'
  spawn nsenter --net --target "$2" "$BIN/lictor" connect proxy -sidecar-for destination-0 -http-addr "$1:8500" -log-level error
}

bench_replication() {
  local ours=10.1.0 peer=10.2.0 shape secondary subnet follower
  for shape in ${MODES:-spread single}; do
    replication_link
    replication_servers "$BIN/lictor" $ours 1 $$
    replication_servers "$CONSUL" $peer 1 $$
    for subnet in $ours $peer; do wait_for curl -sf -X PUT "$subnet.11:8500/v1/kv/ready"; done
    # Before dc2 starts, because Consul's secondary fetches all entries after each change.
    python3 "$here/replication.py" "$shape" fill --lictor "$(leader_of $ours.11:8500)" --consul "$(leader_of $peer.11:8500)"
    replication_servers "$BIN/lictor" $ours 2 "$secondary"
    replication_servers "$CONSUL" $peer 2 "$secondary"
    for subnet in $ours $peer; do wait_for curl -sf -X PUT "$subnet.21:8500/v1/kv/ready"; done
    follower=$(replication_follower $ours 2)
    replication_sidecar "$follower" "$secondary"
    python3 "$here/replication.py" "$shape" measure --rounds "$ROUNDS" --seconds "$SECONDS_EACH" \
      --lictor "$(leader_of $ours.11:8500)" "$follower" --consul "$(leader_of $peer.11:8500)" "$(replication_follower $peer 2)"
    ip link delete wan
    stop_all
    rm -rf "$work/replication"
  done
}
