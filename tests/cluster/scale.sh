#!/bin/bash
# A gigabyte of keys, a log of four, a pool of a thousand members (scale.rs); prints rows for docs/development/measurements.md.
#
# usage: tests/cluster/scale.sh      as root, with 8 GiB of memory and 16 of disk; LICTOR_OLD_BIN_DIR=DIR adds
#                                    a client agent of the lictor in there to the pool
set -euo pipefail
cd "$(dirname "$0")/../.."
# Each member has sockets of its own.
ulimit -n "$(ulimit -Hn)"
export LICTOR_TEST_MINUTES=${LICTOR_TEST_MINUTES:-120}
exec cargo test --release -p lictor-tests --test cluster -- --ignored --nocapture --test-threads 1 scale::
