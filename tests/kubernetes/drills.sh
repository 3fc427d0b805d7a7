#!/bin/bash
# What happens to clusters, again and again under traffic; prints a table of results. On a cluster as of run.sh.
#
# usage: tests/kubernetes/drills.sh [ROUNDS] [DRILL...]     20 rounds of all: some six hours
#        tests/kubernetes/drills.sh 20 operator webhook server dns kubelet sidecar rollout       some 30 minutes
#        LICTOR_DRILL_CALLS=NUMBER                          calls a second, 50 by default; every other one opens
#                                                           a connection: 4000 for 2,000 new ones a second
#        LICTOR_OLD_IMAGES=DIR                              what deploy/images.sh of commit cf0f169d has written:
#                                                           the drills last-release* upgrade from there
set -euo pipefail
export LICTOR_DRILL_ROUNDS=${1:-20} LICTOR_DRILLS="${*:2}"
export LICTOR_PROFILE=${LICTOR_PROFILE:-release} LICTOR_TEST_MINUTES=${LICTOR_TEST_MINUTES:-$((30 + 30 * LICTOR_DRILL_ROUNDS))}
exec "$(dirname "$0")/run.sh" --ignored --exact drills::rounds
