# shellcheck shell=bash disable=SC2154 # run.sh sources this file and sets the variables
# Looks for state that outlives its name, in a server, a client agent and three gateways. churn.py describes the load.
#   NAMES=10000 number of names; ROWS=10 number of samples; IDLE_SECONDS=60 pause before the last sample

churn_agent() { # NAME NUMBER OPTION...
  spawn "$BIN/lictor" agent -node "$1" -bind "127.0.0.$2" -data-dir "$work/churn/$1" -log-level warn "${@:3}" -hcl "
    ports { http = 2850$2, dns = -1, grpc = -1, grpc_tls = -1 }
    connect { enabled = true }
    telemetry { prometheus_retention_time = \"1h\" }
    acl { enabled = true, default_policy = \"deny\", tokens { initial_management = \"$token\", agent = \"$token\" } }"
  processes+=(--process "$1" "${started[-1]}" "2850$2")
  wait_for curl -sf -H "X-Consul-Token: $token" -X PUT "127.0.0.1:2850$2/v1/kv/ready"
}

churn_gateway() { # KIND NUMBER
  wait_for curl -sf -H "X-Consul-Token: $token" -X PUT 127.0.0.1:28502/v1/agent/service/register \
    -d "{\"Kind\": \"$1\", \"Name\": \"$1\", \"Address\": \"127.0.0.1\", \"Port\": 2860$2}"
  spawn env CONSUL_HTTP_TOKEN="$token" "$BIN/lictor-sidecar" --server http://127.0.0.1:28502 --proxy-id "$1" \
    --metrics "127.0.0.1:2870$2" --threads 1 --log-level error --drain 0s
  processes+=(--process "$1" "${started[-1]}" "2870$2")
  wait_for curl -sf "127.0.0.1:2870$2/metrics"
}

bench_churn() {
  local token processes=()
  token=$(< /proc/sys/kernel/random/uuid)
  # The default limit on certificate requests would set the pace.
  churn_agent server 1 -server -bootstrap-expect 1 -hcl 'connect { ca_config { csr_max_per_second = 0 } }'
  churn_agent client 2 -retry-join 127.0.0.1
  churn_gateway mesh-gateway 1
  churn_gateway api-gateway 2
  churn_gateway terminating-gateway 3
  spawn "$BIN/lictor" demo app -listen 127.0.0.1:28020
  python3 "$here/churn.py" --sidecar "$BIN/lictor-sidecar" --token "$token" --names "${NAMES:-10000}" \
    --rows "${ROWS:-10}" --idle-seconds "${IDLE_SECONDS:-60}" "${processes[@]}"
  stop_all
  rm -rf "$work/churn"
}
