#!/bin/bash
# Checks and tests the web UI: lint, types, the built bundle, unit tests, and every page in a real browser on a real agent.
#
# usage: agent/ui/test.sh [LICTOR]     LICTOR: the program to test; the newest one in target/ without it
#        UI_ALL=1                      also measures, with thousands of services, and looks at each page in more ways
#        UI_BUNDLE=dist                tests the bundle in dist/ instead of the copy that is embedded in LICTOR
#
# Skips, with a word, where Node.js, Chromium or the program is missing; in CI that fails. Screenshots go to
# $UI_SCREENSHOTS, which is agent/ui/build/screenshots. `agent/ui/test.sh build` only makes the bundle, to commit it.
# `agent/ui/test.sh screenshots [LICTOR]` only retakes the images in screenshots/.
set -euo pipefail
cd "$(dirname "$0")"

skip() { echo "web UI: not tested, $1 is missing"; exit ${CI:+1}; }
command -v npm >/dev/null || skip "Node.js"
[ node_modules/.package-lock.json -nt package-lock.json ] || npm ci --no-audit --no-fund --loglevel=error

if [ "${1:-}" = build ]; then
  npx vite build --logLevel=error
  exit
fi

if [ "${1:-}" = screenshots ]; then
  shift
  export UI_README=1 UI_SCREENSHOTS=screenshots
else
  npx eslint --max-warnings 0 .
  npx svelte-check --fail-on-warnings --output human --threshold warning
  npx vite build --logLevel=error --outDir build/dist --emptyOutDir
  if ! diff -rq build/dist dist; then
    echo "dist/ is not what src/ makes: run agent/ui/test.sh build, and commit it" >&2
    exit 1
  fi
  for file in app.js app.css; do echo "$file: $(gzip -9c "dist/$file" | wc -c) bytes compressed"; done
  npx vitest run
fi

CHROMIUM=$(command -v chromium || command -v google-chrome || true)
[ -n "$CHROMIUM" ] || skip "Chromium"
LICTOR=${1:-$(ls -t "${CARGO_TARGET_DIR:-../../target}"/{*/release,release}/lictor 2>/dev/null | head -1)}
[ -x "$LICTOR" ] || skip "the program (cargo build --release)"
LICTOR=$(realpath "$LICTOR")
export CHROMIUM LICTOR
npx vitest run --config tests/vitest.config.ts
