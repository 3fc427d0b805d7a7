#!/bin/bash
# Builds the test program `conformance.test` and the backends' image `echo.tar`, and prints their directory.
# The directory is in the cache, and its name is a hash of the inputs.
set -euo pipefail
cd "$(dirname "$0")"
cache=${XDG_CACHE_HOME:-$HOME/.cache}/lictor/conformance
hash=$({ go version; cat go.mod go.sum ./*.go echo-mesh/*.go build.sh ../pack-image.sh; } | sha256sum)
out=$cache/${hash:0:16}

mkdir -p "$cache"
exec 9< "$cache"
flock --timeout 1800 9 || { echo "build.sh: waited 30 minutes for the lock on $cache" >&2; exit 1; }
if [ ! -d "$out" ]; then
  echo "build.sh: compiling the conformance suite into $out" >&2
  find "$cache" -mindepth 1 -maxdepth 1 \( -name partial -o -mtime +7 \) -exec rm -rf {} +
  work=$cache/partial
  install -d -m 755 "$work/root" "$work/root/bin"
  export CGO_ENABLED=0
  go test -c -trimpath -vet=off -ldflags '-s -w' -o "$work/conformance.test" . >&2
  go build -trimpath -ldflags '-s -w' -o "$work/root/echo-basic" sigs.k8s.io/gateway-api-conformance-images/echo-basic
  go build -trimpath -buildvcs=false -ldflags '-s -w' -o "$work/root/bin/echo-mesh" ./echo-mesh
  chmod 755 "$work/root/echo-basic" "$work/root/bin/echo-mesh"
  ln -s echo-mesh "$work/root/bin/client"
  ../pack-image.sh "$work/root" localhost/lictor-test-echo:1 \
    '{"Entrypoint": ["/echo-basic"], "Env": ["PATH=/bin"], "User": "10001"}' "$work/echo.tar"
  rm -r "$work/root"
  mv "$work" "$out"
fi
echo "$out"
