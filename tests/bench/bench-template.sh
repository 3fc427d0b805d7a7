# shellcheck shell=bash disable=SC2016,SC2028,SC2154  # run.sh sets work; the templates are literal text
# `lictor template -once` beside consul-template 0.41.1, against the same lictor agent: 5,000 keys, and 200 services with 10
# instances each. CONSUL_TEMPLATE=path selects the binary; by default it is built once with Go into the test cache.
find_consul_template() {
  [ -z "${CONSUL_TEMPLATE:-}" ] || return 0
  local dir=${XDG_CACHE_HOME:-$HOME/.cache}/lictor/clients/consul-template-0.41.1
  [ -x "$dir/consul-template" ] || GOBIN=$dir nice go install github.com/hashicorp/consul-template@v0.41.1
  export CONSUL_TEMPLATE=$dir/consul-template
}

# Prints the milliseconds that one run takes. Arguments: template name, output file, program.
render_milliseconds() {
  local name=$1 output=$2 begun; shift 2
  rm -f "$output"
  begun=$EPOCHREALTIME
  "$@" -once -consul-addr 127.0.0.1:28500 -template "$name.ctmpl:$output" >> "$work/log" 2>&1 ||
    { echo "failed: $*; $(tail -3 "$work/log")" >&2; return 1; }
  awk "BEGIN { printf \"%.1f\\n\", ($EPOCHREALTIME - $begun) * 1000 }"
}

bench_template() {
  # One connection per query exceeds the default limit for a client address.
  spawn "$BIN/lictor" agent -dev -log-level error -http-port 28500 -dns-port -1 -grpc-port -1 -grpc-tls-port -1 \
    -hcl 'limits { http_max_conns_per_client = 2000 }'
  wait_for curl -sf localhost:28500/v1/agent/ready
  python3 - <<'PY'
import http.client, json
agent = http.client.HTTPConnection("127.0.0.1", 28500)
def put(path, body):
    agent.request("PUT", path, body)
    response = agent.getresponse()
    text = response.read()
    assert response.status == 200, text
for key in range(5000):
    put(f"/v1/kv/app/{key:04}", f"value-{key}")
for service in range(200):
    for node in range(10):
        instance = {"Service": f"service-{service}", "Port": 8000 + service, "Tags": ["a", "b"]}
        put("/v1/catalog/register", json.dumps({"Node": f"node-{node}", "Address": f"10.0.0.{node + 1}", "Service": instance}))
PY
  echo '{{ key "app/0001" }}' > key.ctmpl
  echo '{{ range tree "app" }}{{ .Key }} = {{ .Value | toUpper }}{{ "\n" }}{{ end }}' > tree.ctmpl
  cat > services.ctmpl <<'TEMPLATE'
{{ range services }}upstream {{ .Name }} {
{{ range service .Name }}  server {{ .Address }}:{{ .Port }}; # {{ .Tags | join "," }}
{{ end }}}
{{ end }}
TEMPLATE
  echo '{{ range $i := loop 50000 }}{{ printf "%d:%s\n" (multiply $i 3) (toUpper "row") }}{{ end }}' > loop.ctmpl
  for template in key tree services loop; do
    rm -f ours peer
    for _ in $(seq "$ROUNDS"); do
      render_milliseconds $template ours.out "$BIN/lictor" template >> ours
      render_milliseconds $template peer.out "$CONSUL_TEMPLATE" >> peer
      cmp ours.out peer.out
    done
    PEER=consul-template compare "template $template, ms" ours peer
  done
}
