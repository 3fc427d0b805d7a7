#!/bin/bash
# Tests the rolling upgrade from the last release, under API load and mesh calls (upgrade/level_17_security.rs).
# The older commits have rolling upgrades too (upgrade.rs), a secondary datacenter with its own entries (upgrade/), and
# a sidecar that does not speak mesh/1 (sidecar/tests/mesh/interop.rs).
#
# usage: tests/cluster/upgrade.sh [COMMIT]   as root; COMMIT is cf0f169d (default), 127823c5, b9858f4e, 20595ecb or f4d6c53
#
# The old binaries are built and cached. To use existing ones, name their directory in LICTOR_OLD_BIN_DIR (f4d6c53),
# LICTOR_LEVEL_8_BIN_DIR (20595ecb), LICTOR_LEVEL_9_BIN_DIR (b9858f4e), LICTOR_LEVEL_16_BIN_DIR (127823c5) or
# LICTOR_LEVEL_17_BIN_DIR (cf0f169d).
set -euo pipefail
level_0=${LICTOR_OLD_BIN_DIR:+$(realpath "$LICTOR_OLD_BIN_DIR")}
level_8=${LICTOR_LEVEL_8_BIN_DIR:+$(realpath "$LICTOR_LEVEL_8_BIN_DIR")}
level_9=${LICTOR_LEVEL_9_BIN_DIR:+$(realpath "$LICTOR_LEVEL_9_BIN_DIR")}
level_16=${LICTOR_LEVEL_16_BIN_DIR:+$(realpath "$LICTOR_LEVEL_16_BIN_DIR")}
level_17=${LICTOR_LEVEL_17_BIN_DIR:+$(realpath "$LICTOR_LEVEL_17_BIN_DIR")}
cd "$(dirname "$0")/../.."
cache=${XDG_CACHE_HOME:-$HOME/.cache}/lictor

# Builds the binaries of a commit into $cache/old-COMMIT/bin, unless they are there.
build() (
  commit=$1
  old=$cache/old-$commit
  if [ -x "$old/bin/lictor" ] && [ -x "$old/bin/lictor-sidecar" ]; then exit; fi
  source=$(mktemp -d)
  trap 'rm -rf "$source"' EXIT
  git archive "$commit" | tar -x -C "$source"
  cd "$source"
  CARGO_TARGET_DIR=$old/target cargo build --quiet --release -p lictor -p lictor-sidecar --bins \
    --message-format json-render-diagnostics | jq -r 'select(.executable) | .executable' |
    xargs -d '\n' install -D -t "$old/bin"
  rm -rf "$old/target"
)

if [ $# = 0 ]; then set -- cf0f169d; fi
for commit in "$@"; do
  case $commit in
    f4d6c53)
      if [ -z "$level_0" ]; then build "$commit"; fi
      export LICTOR_OLD_BIN_DIR=${level_0:-$cache/old-$commit/bin}
      cargo test --release -p lictor-sidecar --test mesh -- --ignored interop::on_demand_
      cargo test --release -p lictor-tests --test cluster -- --ignored upgrade::level_0_
      ;;
    20595ecb)
      if [ -z "$level_8" ]; then build "$commit"; fi
      export LICTOR_LEVEL_8_BIN_DIR=${level_8:-$cache/old-$commit/bin}
      cargo test --release -p lictor-tests --test cluster -- --ignored upgrade::level_8_
      ;;
    b9858f4e)
      if [ -z "$level_9" ]; then build "$commit"; fi
      export LICTOR_LEVEL_9_BIN_DIR=${level_9:-$cache/old-$commit/bin}
      cargo test --release -p lictor-tests --test cluster -- --ignored upgrade::level_9_
      ;;
    127823c5)
      if [ -z "$level_16" ]; then build "$commit"; fi
      export LICTOR_LEVEL_16_BIN_DIR=${level_16:-$cache/old-$commit/bin}
      cargo test --release -p lictor-tests --test cluster -- --ignored upgrade::level_16_
      ;;
    cf0f169d)
      if [ -z "$level_17" ]; then build "$commit"; fi
      export LICTOR_LEVEL_17_BIN_DIR=${level_17:-$cache/old-$commit/bin}
      cargo test --release -p lictor-tests --test cluster -- --ignored upgrade::level_17_
      ;;
    *)
      echo "unknown commit $commit: use cf0f169d, 127823c5, b9858f4e, 20595ecb or f4d6c53" >&2
      exit 2
      ;;
  esac
done
