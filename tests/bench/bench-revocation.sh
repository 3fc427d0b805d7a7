# shellcheck shell=bash
# Compares two federations of two servers, one with REVOCATIONS (100000) revoked tokens. Each has a sidecar in dc2.
bench_revocation() {
  local site number address sidecars=()
  local -x CONSUL_HTTP_TOKEN=root
  for site in 1 2; do
    for number in 1 2; do
      spawn "$BIN/lictor" agent -dev -log-level warn -node server -datacenter "dc$number" \
        -bind "127.0.$site.$number" -client "127.0.$site.$number" -retry-join-wan "127.0.$site.1" -hcl "
        primary_datacenter = \"dc1\"
        default_intention_policy = \"allow\"
        connect { ca_config { csr_max_per_second = 0 } }
        acl { enabled = true, default_policy = \"deny\", tokens { initial_management = \"root\", replication = \"root\" } }"
      address=127.0.$site.$number
      wait_for curl -sf -H "X-Consul-Token: root" "$address:8500/v1/agent/connect/ca/leaf/db"
    done
    curl -sf -H "X-Consul-Token: root" -X PUT "$address:8500/v1/agent/service/register" \
      -d "{\"Name\": \"db\", \"Port\": 9000, \"Connect\": {\"SidecarService\": {\"Port\": 2100$site}}}"
    spawn "$BIN/lictor-sidecar" --server "http://$address:8500" --sidecar-for db --admin "127.0.0.1:1900$site"
    sidecars+=($!)
    wait_for curl -sf "127.0.0.1:1900$site/ready"
  done
  spawn "$BIN/lictor" demo app -listen 127.0.0.1:9000 -prefix db
  wait_for curl -sf 127.0.0.1:9000
  python3 "${here:?}/revocation.py" "${REVOCATIONS:-100000}" "$ROUNDS" "${sidecars[@]}"
}
