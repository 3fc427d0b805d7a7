# shellcheck shell=bash
# Checks the arguments of run.sh, so that a mistake does not wait for a build or a timeout.

refuse() {
  echo "run.sh: $*" >&2
  exit 2
}

benchmark_names() { declare -F | sed -n 's/^declare -f bench_//p' | tr _ - | xargs; }

check_arguments() { # BENCHMARK...
  local name
  [[ $ROUNDS =~ ^[1-9][0-9]*$ ]] || refuse "ROUNDS is '$ROUNDS'; use a positive whole number"
  [[ $SECONDS_EACH =~ ^[0-9]+(\.[0-9]+)?$ && $SECONDS_EACH =~ [1-9] ]] ||
    refuse "SECONDS_EACH is '$SECONDS_EACH'; use a positive number"
  for name in "$@"; do
    declare -F "bench_${name//-/_}" > /dev/null || refuse "'$name' is not a benchmark; use: $(benchmark_names)"
    [[ ! $name =~ ^(builds|rules|trios)$ || -n ${BEFORE:-} ]] ||
      refuse "'$name' compares two builds; set BEFORE to the directory of the other one"
    # wrk and iperf3 accept only whole seconds.
    [[ ! $name =~ ^(acl|audit|builds|cluster|consul|kv|rules|scale|sidecar|trios)$ || $SECONDS_EACH != *.* ]] ||
      refuse "SECONDS_EACH is '$SECONDS_EACH'; '$name' needs whole seconds"
  done
}

require_program() { # VARIABLE PROGRAM
  [ -x "${!1}/$2" ] || refuse "$2 is not in '${!1}'; set $1 to its directory"
}

check_programs() { # BENCHMARK...
  local name program=lictor
  for name in "$@"; do
    case $name in
      sidecar) require_program LOAD_BIN pump ;;
      mesh) require_program LOAD_BIN mesh-load ;;
      traffic) require_program LOAD_BIN traffic-load ;;
    esac
  done
  [ "$*" != sidecar ] || program=lictor-sidecar
  require_program BIN "$program"
  [ -z "${BEFORE:-}" ] || require_program BEFORE "$program"
}
