# shellcheck shell=bash
# Durable KV writes with a token, with and without the audit log: 256-byte values, one server each.
bench_audit() {
  local -A ports=([true]=28500 [false]=28600)
  local enabled port clients
  for enabled in true false; do
    port=${ports[$enabled]}
    spawn "$BIN/lictor" agent -server -bootstrap-expect 1 -bind 127.0.0.1 -data-dir "audit-$enabled" -log-level error \
      -hcl "ports { http = $port server = $((port + 1)) serf_lan = $((port + 2)) serf_wan = -1 dns = -1 grpc_tls = -1 }" \
      -hcl 'acl { enabled = true default_policy = "deny" tokens { initial_management = "bench" } }' \
      -hcl "audit { enabled = $enabled sink \"file\" { path = \"audit.json\" rotate_bytes = 25165824 rotate_max_files = 4 } }"
    wait_for curl -sf "localhost:$port/v1/acl/token/self?token=bench"
  done
  cat > audit.lua << 'LUA'
local count, value = 0, ("v"):rep(256)
function request()
  count = count + 1
  return wrk.format("PUT", "/v1/kv/bench/" .. count % 1000, {["X-Consul-Token"] = "bench"}, value .. count)
end
LUA
  for clients in 1 64; do
    rm -f rate-true rate-false
    for _ in $(seq "$ROUNDS"); do
      for enabled in true false; do
        wrk -t1 -c"$clients" -d"$SECONDS_EACH" -s audit.lua "http://127.0.0.1:${ports[$enabled]}" |
          awk '/Non-2xx/ { exit 1 } /Requests\/sec/ { print $2 }' >> "rate-$enabled"
      done
    done
    PEER="no audit log" compare "KV PUT, $clients clients, requests/s" rate-true rate-false
  done
  [ -s audit.json ] && ! grep '"event":"dropped"' audit*.json
}
