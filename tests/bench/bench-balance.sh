# shellcheck shell=bash
# shellcheck disable=SC2154 # run.sh sources this file and sets here.
# lictor's default load balancing beside tuned Envoy and HAProxy, while one instance is bad.
# Prints a Markdown table. balance.py describes the load and the peers' settings.
#
# MODES selects the shapes. Each takes SECONDS_EACH plus 30 seconds, and ignores ROUNDS:
#   five      five instances and one caller
#   two       two instances
#   fifty     fifty instances
#   callers   five instances and fifty callers, which share the same total rate
#   loaded    five instances whose response time grows with their running requests

bench_balance() {
  local mode modes
  local -A options=([five]="" [two]="--instances 2" [fifty]="--instances 50" [callers]="--callers 50" [loaded]="--loaded")
  read -ra modes <<< "${MODES:-five two fifty callers loaded}"
  for mode in "${modes[@]}"; do
    [[ -v options[$mode] ]] || refuse "'$mode' in MODES is not a shape; use five, two, fifty, callers or loaded"
  done
  http_require haproxy
  printf '\n| Shape | One instance | Measurement | lictor | Envoy | HAProxy | lictor / better peer |\n'
  echo '|---|---|---|---|---|---|---|'
  for mode in "${modes[@]}"; do
    # All sidecars connect from one address.
    http_start_empty_agent lictor -hcl 'limits { http_max_conns_per_client = 2000 }'
    # shellcheck disable=SC2086 # The options are separate words.
    python3 "$here/balance.py" --label "$mode" --seconds "$SECONDS_EACH" --agent-port "${HTTP_AGENT_PORT[lictor]}" \
      --sidecar "$BIN/lictor-sidecar" --envoy "$ENVOY" ${options[$mode]} || http_fail "The shape $mode failed."
    stop_all
  done
}
