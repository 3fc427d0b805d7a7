# shellcheck shell=bash
# shellcheck disable=SC2154 # run.sh sources this file and sets here, work and started.
# shellcheck disable=SC2034 # The helpers in bench-http.sh read launcher and http_comparison.
# Counts a sidecar's instructions, allocations, system calls and clock reads per request with
# callgrind. The counts hardly depend on the machine's speed, so they show a gain that is too small
# for a timed run.
#
# The proxies and the requests are those of bench-http.sh. Each round sends REQUESTS (5,000)
# requests. The counts exclude the kernel's instructions. They need binaries with symbols.
#
# MODES selects among http1, http2 and grpc. BEFORE=DIR adds another build for
# comparison. PROFILE_DIR=/absolute/path keeps the last round for callgrind_annotate.

COST_PROXIES=(destination caller)

# Writes the counts since the last dump. callgrind's `zero` would keep the earlier system calls.
cost_dump() { # PROCESS FILE
  vgdb --pid="$1" dump >> "$work/log" 2>&1 || http_fail "callgrind wrote no dump."
  mv "callgrind.$1".* "$2"
}

# Sends one round, and appends its counts per request to PREFIX-PROXY-PAIR.COUNT.
cost_measure() { # PREFIX PAIR
  local requests=${REQUESTS:-5000} proxies index counts name count value
  read -ra proxies <<< "${pids[$2]}"
  for index in "${!proxies[@]}"; do cost_dump "${proxies[index]}" discarded; done
  PROFILE_DIR='' http_send "cost-$1-$2" "$2" "$(http_upstream_port "$2")" "$requests"
  for index in "${!proxies[@]}"; do
    name=$1-${COST_PROXIES[index]}-$2
    cost_dump "${proxies[index]}" "$name.callgrind"
    counts=$(python3 "$here/callgrind_counts.py" --requests "$requests" "$name.callgrind") || http_fail
    while read -r count value; do echo "$value" >> "$name.$count"; done <<< "$counts"
    [ -z "${PROFILE_DIR:-}" ] || cp "$name.callgrind" "$PROFILE_DIR"
  done
}

cost_compare() { # PREFIX LABEL
  local pair proxy
  for pair in "${pairs[@]}"; do http_warm_up "cost-$1-$pair" "$pair" "$(http_upstream_port "$pair")" 1024; done
  for _ in $(seq "$ROUNDS"); do
    for pair in "${pairs[@]}"; do cost_measure "$1" "$pair"; done
  done
  for proxy in "${COST_PROXIES[@]}"; do
    http_add_row "$2, $proxy: instructions" "$1-$proxy" instructions 0
    http_add_row "$2, $proxy: allocations" "$1-$proxy" allocations 1
    http_add_row "$2, $proxy: system calls" "$1-$proxy" system-calls 2
    http_add_row "$2, $proxy: clock reads" "$1-$proxy" clock-reads 1
  done
}

bench_cost() {
  local pairs=(lictor ${BEFORE:+before}) modes http_comparison=cost_compare
  local -A pids=() last_rate=()
  # callgrind counts each byte of `rep movsb` and `rep stosb` as an instruction.
  local launcher=(env "GLIBC_TUNABLES=glibc.cpu.x86_rep_movsb_threshold=0x7fffffff:glibc.cpu.x86_rep_stosb_threshold=0x7fffffff"
    valgrind --quiet --tool=callgrind --collect-systime=yes --compress-strings=no --callgrind-out-file=callgrind.%p)
  read -ra modes <<< "${MODES:-http1 http2 grpc}"
  for mode in "${modes[@]}"; do
    [[ $mode =~ ^(http1|http2|grpc)$ ]] || { echo "Unknown mode '$mode'. Use http1, http2 or grpc." >&2; exit 2; }
  done
  [ -z "${PAIRS:-}" ] || { echo "Unset PAIRS. 'cost' compares only builds of lictor; use BEFORE=DIR." >&2; exit 2; }
  http_require valgrind vgdb
  http_run_modes
}
