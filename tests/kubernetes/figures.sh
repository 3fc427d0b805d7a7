#!/bin/bash
# What an injected pod costs: the webhook's time, what a pod's start waits for, the memory of its sidecar.
#
# usage: tests/kubernetes/figures.sh      on the cluster of LICTOR_TEST_KUBECONFIG, with lictor installed in namespace lictor as
#                                         docs/kubernetes/install.md says; LICTOR_TOOLS_IMAGE has sh, sleep, grep and pidof
#
# Prints rows for the table in docs/performance.md. Ends within three minutes and removes what it has made.
set -euo pipefail
exec "$(dirname "$0")/with-api.sh" 150 figures.py
