#!/bin/bash
# Puts the programs that packages hold into DIR: lictor and lictor-sidecar, stripped, for this machine's architecture.
#
# usage: deploy/binary.sh DIR        LICTOR_BIN_DIR=DIR takes the programs in there instead of building them
#                                    LICTOR_PROFILE=release or dev builds faster than the default, dist (deploy/optimize.sh)
set -euo pipefail
[ $# = 1 ] || { sed -n '4,5s/^# //p' "$0" >&2; exit 2; }
out=$(realpath -m "$1")
given=${LICTOR_BIN_DIR:+$(realpath "$LICTOR_BIN_DIR")}
cd "$(dirname "$0")/.."
deploy/preflight.sh strip readelf
profile=${LICTOR_PROFILE:-dist}

# Only dist and release builds record the commit, so that a new commit rebuilds nothing else.
commit=$(deploy/commit.sh)
if [[ -n $commit && $profile =~ ^(dist|release)$ ]]; then export LICTOR_COMMIT=$commit; fi
if [[ -z $given && $profile == dist ]]; then
  given=$(deploy/optimize.sh lictor lictor-sidecar)
elif [ -z "$given" ]; then
  deploy/preflight.sh jq
  artifacts=$(cargo build --profile "$profile" -p lictor -p lictor-sidecar --message-format json-render-diagnostics)
  binary=$(jq -r 'select(.reason == "compiler-artifact" and .target.name == "lictor") | .executable // empty' <<< "$artifacts")
  given=$(dirname "$binary")
fi
install -D -t "$out" "$given/lictor" "$given/lictor-sidecar"
strip "$out/lictor" "$out/lictor-sidecar"
if [[ $(readelf -l "$out/lictor" "$out/lictor-sidecar") == *INTERP* ]]; then
  echo "binary.sh: warning: the programs are dynamically linked and may fail on other hosts; build them without RUSTFLAGS" >&2
fi
