#!/bin/bash
# Runs the Gateway API conformance suite on a temporary test cluster. Needs root and Go.
#
# usage: tests/kubernetes/conformance.sh [ARGUMENT...]     the arguments go to the test program, such as --run-test NAME
#        LICTOR_TEST_KUBECONFIG=FILE LICTOR_KUBE_DIR=DIR   reuses a running test cluster and its images
#        LICTOR_KEEP and LICTOR_PROFILE                    as in run.sh
#
# Tests the core of the HTTP, gRPC and TCP profiles, and the extended features in the GatewayClass's status.
# Fails if a test fails, or if a core HTTP test does not run. A reused cluster keeps the release and the base resources.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
build=$("$here/conformance/build.sh")
# shellcheck source=tests/kubernetes/start-cluster.sh
source "$here/start-cluster.sh"
"$here/install-gateway-api.sh"
"$here/cluster" load "$build/echo.tar"

# The empty environment keeps the host's HTTP proxy settings away from the suite's clients.
"$here/cluster" exec env -i KUBECONFIG="$KUBECONFIG" "$build/conformance.test" -test.v -test.timeout=30m \
  --gateway-class=lictor --conformance-profiles=GATEWAY-HTTP,GATEWAY-GRPC,GATEWAY-TCP --cleanup-base-resources=false "$@"
