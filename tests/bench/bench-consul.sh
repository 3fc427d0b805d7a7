# shellcheck shell=bash
# shellcheck disable=SC2154 # run.sh sources this file and sets here, work and started.
# lictor beside Consul 1.14.11, each with one server. Both have their default settings, except that
# `watchers` raises the connection limit, and `restore` sets raft_multiplier to 1.
# Consul 1.17 and newer are not open source.
#
# MODES selects the rows:
#   requests   KV writes and reads, health reads and DNS queries, as in bench-builds.sh
#   register   service registrations and the startup with service files, as in bench-register.sh
#   watchers   the time to answer 5,000 blocking queries on one key, and their memory
#   restore    the restore of a Consul snapshot, as in bench-restore.sh
#
# CONSUL=PATH selects another Consul. By default, Go builds it once into the test cache.

find_consul() {
  [ -z "${CONSUL:-}" ] || { CONSUL=$(realpath -e "$CONSUL"); return; }
  # The tests build the same version without optimizations.
  local directory=${XDG_CACHE_HOME:-$HOME/.cache}/lictor/clients/consul-1.14.11-optimized
  export CONSUL=$directory/consul
  [ ! -x "$CONSUL" ] || return 0
  mkdir -p "$directory"
  printf 'module build\ngo 1.20\nrequire github.com/hashicorp/consul v1.14.11\n' > "$directory/go.mod"
  CGO_ENABLED=0 go build -C "$directory" -mod=mod -o consul github.com/hashicorp/consul
}

# Appends the milliseconds until the last answer to NAME.time, and the KiB per query to NAME.memory.
measure_watchers() { # NAME PROGRAM
  rm -rf "$work/watchers-$1"
  spawn "$2" agent -server -bootstrap-expect 1 -node server -bind 127.0.0.1 -data-dir "$work/watchers-$1" -log-level error \
    -hcl 'limits { http_max_conns_per_client = 10000 }'
  wait_for curl -sf -X PUT 127.0.0.1:8500/v1/kv/ready
  python3 "$here/cluster.py" watchers 127.0.0.1:8500 5000 "${started[-1]}" |
    awk -v name="$1" '{ print $7 >> (name ".time"); print $(NF - 2) >> (name ".memory") }'
  stop_all
}

consul_watchers() {
  for _ in $(seq "$ROUNDS"); do
    measure_watchers lictor "$BIN/lictor"
    measure_watchers consul "$CONSUL"
  done
  compare "5,000 blocking queries, ms" lictor.time consul.time
  compare "  KiB per query" lictor.memory consul.memory
}

bench_consul() {
  # shellcheck disable=SC2034 # `compare` reads PEER.
  local BEFORE=$work/consul PEER=Consul mode modes
  read -ra modes <<< "${MODES:-requests register watchers restore}"
  for mode in "${modes[@]}"; do
    [[ $mode =~ ^(requests|register|watchers|restore)$ ]] ||
      { echo "MODES contains '$mode'. Use requests, register, watchers or restore." >&2; exit 2; }
  done
  ulimit -n "$(ulimit -Hn)"
  mkdir "$BEFORE"
  ln -s "$CONSUL" "$BEFORE/lictor"
  for mode in "${modes[@]}"; do
    case $mode in
      requests) MODES='' bench_builds ;;
      watchers) consul_watchers ;;
      *) "bench_$mode" ;;
    esac
    stop_all
  done
}
