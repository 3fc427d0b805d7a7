# shellcheck shell=bash
# Runs the steps of .ci/run with their deadlines, and reports their times.
declare -A deadlines

refuse() {
  echo ".ci/run: $*" >&2
  exit 2
}

# require_version NAME MINIMUM COMMAND...: refuses the run unless the command prints this version or a newer one.
require_version() {
  local name=$1 minimum=$2 output
  shift 2
  output=$("$@" 2> /dev/null) || output=
  [[ $output =~ [0-9]+(\.[0-9]+)* ]] || refuse "'$*' prints no version; put $name $minimum or newer on PATH"
  printf '%s\n' "$minimum" "${BASH_REMATCH[0]}" | sort --check=quiet --version-sort ||
    refuse "$name has version ${BASH_REMATCH[0]}; put $name $minimum or newer on PATH"
}

clock() { printf '%d:%02d' $(($1 / 60)) $(($1 % 60)); }
report_row() { printf '%-12s %6s %6s %6s  %s\n' "$@" >> "$logs/times"; }

start_report() {
  logs=$CARGO_TARGET_DIR/ci
  rm -rf "$logs"
  mkdir -p "$logs"
  echo "Logs are written to $logs."
  report_row step start time CPU result
  trap 'end_report $?' EXIT
  trap 'exit 130' INT TERM
}

end_report() {
  local result=ok
  [ "$1" = 0 ] || result=FAILED
  report_row total "" "$(clock $SECONDS)" "" $result
  echo
  cat "$logs/times"
}

# Prints the slow tests that have no result in a log.
unfinished_tests() {
  awk '/^test .* has been running for over/ { slow[$2] } /^test .* \.\.\. / { delete slow[$2] }
    END { for (name in slow) print "still running: " name }' "$1"
}

run_step() {
  local step=$1 start=$SECONDS log=$logs/$1.log status=0 result=ok TIMEFORMAT='%0U + %0S' cpu
  echo "=== $step"
  # The sandbox ends the other processes of a step that times out.
  cpu=$({ time timeout --foreground --kill-after=10 "${deadlines[$step]}m" \
    .ci/run --step "$step" < /dev/null > "$log" 2>&1; } 2>&1) || status=$?
  if [ $status != 0 ]; then
    result=FAILED
    [ $((SECONDS - start)) -lt $((deadlines[$step] * 60)) ] || result="FAILED: no result after ${deadlines[$step]} minutes"
    touch "$logs/failed"
  else
    result+=$(sed -n 's/^not checked: /; &/p' "$log" | tr -d '\n')
  fi
  {
    flock 6 # keeps the logs of concurrent steps apart
    cat "$log"
    unfinished_tests "$log"
    echo "=== $step: $result"
  } 6< "$logs"
  report_row "$step" "$(clock "$start")" "$(clock $((SECONDS - start)))" "$(clock $((${cpu##*$'\n'})))" "$result"
  return $status
}

# run STEP...: runs the steps in order, until any step has failed.
run() {
  local step
  for step in "$@"; do
    [ ! -e "$logs/failed" ] && run_step "$step" || return 1
  done
}

# side_by_side "STEP..."...: runs the lists of steps concurrently.
side_by_side() {
  local list steps job jobs=() status=0
  for list in "$@"; do
    read -ra steps <<< "$list"
    run "${steps[@]}" &
    jobs+=($!)
  done
  for job in "${jobs[@]}"; do wait "$job" || status=1; done
  return $status
}
