# shellcheck shell=bash
# Compares the writes of a team's token in two builds, whose servers have default deny and quotas. The security rules
# check such writes. BEFORE is the directory of a build that does not enforce them, such as 0.5.0.
# shellcheck disable=SC2034,SC2154 # http_rounds reads `pids`, `port` and PEER, and run.sh sets `started`.
bench_rules() {
  local -A pids=() port=([ours]=28500 [peer]=28700)
  local who address policy PEER=before
  local config='{"acl": {"enabled": true, "default_policy": "deny", "tokens": {"initial_management": "root"}},
    "limits": {"quotas": {"kv_bytes": 67108864}}}'
  local rules='key_prefix "bench/" { policy = "write" } service_prefix "team-" { policy = "write" }'
  local secret=7e57ab1e-0000-4000-8000-000000000001
  start_acl ours "${port[ours]}" "$config"
  BIN=$BEFORE start_acl peer "${port[peer]}" "$config"
  policy=$(jq -n --arg rules "$rules" '{Name: "team", Rules: $rules}')
  for who in ours peer; do
    address=localhost:${port[$who]}
    wait_for as_root "$address/v1/acl/token/self"
    as_root -X PUT -d "$policy" "$address/v1/acl/policy" > /dev/null
    as_root -X PUT -d "{\"SecretID\": \"$secret\", \"Policies\": [{\"Name\": \"team\"}]}" "$address/v1/acl/token" > /dev/null
  done
  echo "wrk.headers['X-Consul-Token'] = '$secret'" | tee kv.lua > entry.lua
  # A refused write would be faster than an accepted one.
  echo 'function response(status) if status ~= 200 then os.exit(1) end end' | tee -a kv.lua >> entry.lua
  cat >> kv.lua <<'LUA'
function request()
  n = (n or 0) + 1
  return wrk.format("PUT", "/v1/kv/bench/" .. n % 1000, nil, string.rep("x", 256) .. n)
end
LUA
  cat >> entry.lua <<'LUA'
function request()
  n = (n or 0) + 1
  local entry = '{"Kind": "service-defaults", "Name": "team-%d", "Meta": {"write": "%d"}}'
  return wrk.format("PUT", "/v1/config", nil, entry:format(n % 200, n))
end
LUA
  http_rounds "KV PUT" 64 / kv.lua
  http_rounds "config entry PUT" 16 / entry.lua
}
