#!/bin/bash
# Checks LICTOR_PROFILE and the tools of a packaging script, so that a long build is not wasted.
#
# usage: deploy/preflight.sh TOOL...
set -euo pipefail
fail() { echo "error: $*" >&2; exit 2; }

[[ ${LICTOR_PROFILE:-dist} =~ ^(dist|release|quick|dev)$ ]] ||
  fail "LICTOR_PROFILE is '$LICTOR_PROFILE'; use dist, release, quick or dev"
for tool in "$@"; do
  command -v "$tool" > /dev/null || fail "$tool is missing; install it, and see docs/install.md for the other tools"
done
