#!/bin/bash
# The Kubernetes suite, from a checkout to the verdict: images, a cluster, a real helm install, the claims.
#
# usage: tests/kubernetes/run.sh         as root; makes a two-node cluster and takes it away again
#        LICTOR_TEST_KUBECONFIG=FILE LICTOR_REGISTRY=REGISTRY [LICTOR_TOOLS_IMAGE=IMAGE] tests/kubernetes/run.sh
#                                        on a disposable cluster that can pull REGISTRY/lictor:VERSION and so on
#        LICTOR_KEEP=1                   leaves the cluster and what a failed step left in it
#        LICTOR_PROFILE=dev              the profile of the images: dev, quick (default), release or dist
#        LICTOR_TEST_FULL=1              adds the slow steps; see suite/steps.rs
#        LICTOR_STEPS='NAME...'          runs only these steps, on the cluster of LICTOR_TEST_KUBECONFIG; see suite/main.rs
# Arguments are the test program's: drills.sh names another test.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
# shellcheck source=tests/kubernetes/start-cluster.sh
source "$here/start-cluster.sh"
cd "$here/../.."
cargo test --workspace --test kubernetes -- --nocapture "$@"
