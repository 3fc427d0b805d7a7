#!/bin/bash
# Prints the directory of the Gateway API's CRDs. Downloads the Go module that conformance/go.mod pins.
#
# usage: tests/kubernetes/gateway-crds.sh [standard|experimental]
set -euo pipefail
cd "$(dirname "$0")/conformance"
module=sigs.k8s.io/gateway-api
go mod download "$module"
go list -m -f "{{.Dir}}/config/crd/${1:-standard}" "$module"
