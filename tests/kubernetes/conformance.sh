#!/bin/bash
# Runs the Gateway API conformance suite on a temporary test cluster. Needs root and Go.
#
# usage: tests/kubernetes/conformance.sh [ARGUMENT...]     the arguments go to the test program, such as --run-test NAME
#        --conformance-profiles=MESH-HTTP,MESH-GRPC        runs only the mesh tests
#        LICTOR_TEST_KUBECONFIG=FILE LICTOR_KUBE_DIR=DIR   reuses a running test cluster and its images
#        LICTOR_KEEP and LICTOR_PROFILE                    as in run.sh
#
# Tests the gateway profiles for HTTP, gRPC, TLS and TCP, with the extended features in the GatewayClass's status.
# Also tests the mesh profiles for HTTP and gRPC, with the extended features in conformance/mesh_test.go.
# Fails if a test fails, or if a core test of GATEWAY-HTTP, GATEWAY-TLS or a mesh profile does not run.
# A reused cluster keeps the release and the base resources.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
build=$("$here/conformance/build.sh")
# shellcheck source=tests/kubernetes/start-cluster.sh
source "$here/start-cluster.sh"
# Only these CRDs have the filter ExternalAuth.
"$here/install-gateway-api.sh" experimental
"$here/cluster" load "$build/echo.tar"

# The empty environment keeps the host's HTTP proxy settings away from the suite's clients.
"$here/cluster" exec env -i KUBECONFIG="$KUBECONFIG" "$build/conformance.test" -test.v -test.timeout=30m \
  --gateway-class=lictor --conformance-profiles=GATEWAY-HTTP,GATEWAY-GRPC,GATEWAY-TLS,GATEWAY-TCP,MESH-HTTP,MESH-GRPC \
  --cleanup-base-resources=false "$@"
