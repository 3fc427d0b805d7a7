# shellcheck shell=bash
# The costs of the audit log and of sealing: durable KV writes of 256 bytes with a token, and reads that only resolve
# a token. Each variant has one server.
bench_audit() {
  local -A ports=([plain]=28500 [audit]=28600 [sealed]=28700) pids=()
  local -A settings=(
    [plain]='audit { enabled = false }'
    [audit]='audit { enabled = true sink "file" { path = "audit.json" rotate_bytes = 25165824 rotate_max_files = 4 } }'
    [sealed]='connect { ca_encryption_key_file = "sealing.key" }'
  )
  local variant port clients
  "$BIN/lictor" keygen > sealing.key
  for variant in plain audit sealed; do
    port=${ports[$variant]}
    spawn "$BIN/lictor" agent -server -bootstrap-expect 1 -bind 127.0.0.1 -data-dir "data-$variant" -log-level error \
      -hcl "ports { http = $port server = $((port + 1)) serf_lan = $((port + 2)) serf_wan = -1 dns = -1 grpc_tls = -1 }" \
      -hcl 'acl { enabled = true default_policy = "deny" tokens { initial_management = "bench" } }' \
      -hcl "${settings[$variant]}"
    pids[$variant]=$!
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
    audit_rounds "plain audit sealed" / -c"$clients" -s audit.lua
    for variant in audit sealed; do
      PEER=plain compare "$variant: PUT/s, $clients clients" "rate-$variant" rate-plain
      PEER=plain compare "$variant: CPU us/PUT, $clients clients" "cpu-$variant" cpu-plain
    done
  done
  audit_rounds "plain sealed" /v1/acl/token/self -c64 -H 'X-Consul-Token: bench'
  PEER=plain compare "sealed: token reads/s, 64 clients" rate-sealed rate-plain
  [ -s data-sealed/raft/keys ] || { echo "the server with a key has not sealed its data" >&2; return 1; }
  [ -s audit.json ] && ! grep '"event":"dropped"' audit*.json
}

# audit_rounds VARIANTS PATH WRK_FLAGS...: writes each round's rate to rate-VARIANT, and the server's CPU time per
# request to cpu-VARIANT
audit_rounds() {
  local variants=$1 path=$2 variant before
  shift 2
  rm -f rate-* cpu-*
  for _ in $(seq "$ROUNDS"); do
    for variant in $variants; do
      before=$(cpu "${pids[$variant]}")
      wrk -t1 -d"$SECONDS_EACH" "$@" "http://127.0.0.1:${ports[$variant]}$path" > wrk.out
      awk '/Non-2xx/ { exit 1 } /Requests\/sec/ { print $2 }' wrk.out >> "rate-$variant"
      awk -v before="$before" -v after="$(cpu "${pids[$variant]}")" \
        '/requests in/ { print (after - before) * 1e6 / $1 }' wrk.out >> "cpu-$variant"
    done
  done
}
