# shellcheck shell=bash
# Functions that node.sh and worker.sh use to run daemons. Paths are relative to the working directory.

# part NAME COMMAND...: starts COMMAND in the background, with its output in log/NAME.log.
part() {
  local name=$1
  shift
  "$@" > "log/$name.log" 2>&1 < /dev/null &
}

# forever COMMAND...: restarts COMMAND whenever it exits. Its process ID is in run/COMMAND.pid.
forever() {
  while :; do
    "$@" &
    echo $! > "run/$1.pid"
    wait $! || :
    sleep 1
  done
}

# wait_for SECONDS WHAT COMMAND...: retries COMMAND until it succeeds, and exits the script after SECONDS.
wait_for() {
  local deadline=$((SECONDS + $1)) what=$2
  shift 2
  until "$@" > /dev/null 2>&1; do
    if [ "$SECONDS" -ge "$deadline" ]; then
      echo "gave up waiting for $what"
      exit 1
    fi
    sleep 0.2
  done
}

# Covers the directories that the daemons write to with empty ones, which disappear with the mount namespace.
hide_system_directories() {
  mount --make-rshared /
  for hidden in /run /var/lib /var/log; do mount -t tmpfs -o mode=755 lictor-kube "$hidden"; done
  mkdir -p /run/lock /run/netns
}
