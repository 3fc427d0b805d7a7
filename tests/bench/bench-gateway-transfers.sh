# shellcheck shell=bash
# shellcheck disable=SC2154 # run.sh and bench-gateway.sh set the variables.
# The modes of bench-gateway.sh for slow and distant clients. All gateways reach the backend through
# lictor's sidecar. cgroups limit each gateway to 256 MiB, and the sidecar to SIDECAR_MIB (64).

# Runs a command until SIGTERM, and then writes its peak memory in MiB to NAME.peak. cgroup v1 limits
# socket buffers separately, so the two peaks are added.
gateway_with_memory_limit() { # NAME MIB COMMAND...
  local group=/sys/fs/cgroup limits=(memory.max) peaks=(memory.peak) child
  [ ! -d $group/memory ] ||
    group+=/memory limits=(memory.{,kmem.tcp.}limit_in_bytes) peaks=(memory.{,kmem.tcp.}max_usage_in_bytes)
  group+=/${LICTOR_SANDBOX:-lictor-bench}-$BASHPID
  mkdir "$group"
  tee "${limits[@]/#/$group/}" <<< "$2M" > /dev/null
  (echo 0 > "$group/cgroup.procs" && exec "${@:3}") &
  child=$!
  trap 'kill "$child"' TERM INT
  wait "$child" || wait
  awk '{ sum += $1 } END { print sum / 1048576 }' "${peaks[@]/#/$group/}" > "$1.peak"
  rmdir "$group"
}

gateway_start_with_limits() { # GATEWAY...
  local gateway launcher
  gateway_start_mesh --sidecar
  spawn gateway_with_memory_limit sidecar "${SIDECAR_MIB:-64}" "$BIN/lictor-sidecar" --threads 1 \
    --server "http://127.0.0.1:${HTTP_AGENT_PORT[lictor]}" --proxy-id sidecar --log-level warn --drain 0s
  for gateway in "$@"; do
    # shellcheck disable=SC2034 # gateway_start reads it.
    launcher=(gateway_with_memory_limit "downloads-$gateway" 256)
    gateway_start "$gateway" "$GATEWAY_HOST" "$GATEWAY_PREFIX/body"
  done
}

gateway_mode_downloads() {
  local gateway counts count=${DOWNLOADS:-2000} result
  ulimit -n "$(ulimit -Hn)"
  truncate -s 2M file
  for gateway in "${pairs[@]}"; do
    gateway_start_with_limits "$gateway"
    counts=$(python3 "$here/gateway_transfers.py" "${GATEWAY_PORT[$gateway]}" --downloads "$count" \
      --arrivals "${ARRIVALS:-100}")
    stop_all
    for result in complete refused cut; do
      echo "${counts%% *}" > "downloads-$gateway.$result"
      counts=${counts#* }
    done
    mv sidecar.peak "downloads-$gateway.sidecar"
  done
  for result in complete refused cut; do http_add_row "$count slow downloads, $result" downloads "$result" 0; done
  http_add_row "Peak of the gateway with its sockets and page cache, MiB" downloads peak 0
  http_add_row "Peak of the sidecar with its sockets, MiB" downloads sidecar 0
}

gateway_mode_upload() {
  local gateway port
  truncate -s 24M upload
  gateway_start_with_limits "${pairs[@]}"
  for gateway in "${pairs[@]}"; do
    port=$((${GATEWAY_PORT[$gateway]} + 100))
    spawn python3 "$here/gateway_transfers.py" "${GATEWAY_PORT[$gateway]}" --relay-port $port
    wait_for listening $port
  done
  for _ in $(seq "$ROUNDS"); do
    for gateway in "${pairs[@]}"; do
      seconds curl -sSf --http2 -m 300 --noproxy '*' --cacert public.pem --connect-to ::127.0.0.1: -T upload \
        "https://$GATEWAY_HOST:$((${GATEWAY_PORT[$gateway]} + 100))$GATEWAY_PREFIX/stored" >> "upload-$gateway.seconds"
    done
  done
  http_add_row "HTTP/2 upload of 24 MiB over a round trip of 300 ms, s" upload seconds 1
}
