#!/bin/bash
# Measures many HTTPRoutes on Services on a temporary test cluster. Needs root, Go and h2load.
#
# usage: tests/kubernetes/scale-mesh-routes.sh [ROUTES]    1000 routes by default, each on its own Service
#        LICTOR_TEST_KUBECONFIG=FILE LICTOR_KUBE_DIR=DIR   reuses a running test cluster and its images
#        LICTOR_KEEP and LICTOR_PROFILE                    as in run.sh; the default profile is release
#
# One transparent pod may call all routes, and another may call none. The script prints their sidecars' memory.
#
# Each of the 100 samples swaps the weights 1 and 0 of a route's backends, and polls with a 5 ms pause. A failed
# request ends the run.
#
# Each of the 21 CPU rounds sends 10,000 HTTP/1.1 requests to a Service with a route, and as many to an HTTP Service
# without one. Both lead to the same pod. The result is the ratio of the CPU times of the caller's sidecar.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
routes=${1:-1000}
if [[ $# -gt 1 || ! $routes =~ ^[1-9][0-9]{0,3}$ ]]; then
  echo "scale-mesh-routes.sh: the arguments are '$*'; use a number of routes from 1 to 9999" >&2
  exit 2
fi
export LICTOR_PROFILE=${LICTOR_PROFILE:-release}
# shellcheck source=tests/kubernetes/start-cluster.sh
source "$here/start-cluster.sh"
"$here/install-gateway-api.sh" >&2
"$here/cluster" exec "$here/with-api.sh" 900 scale_mesh_routes.py "$routes"
