#!/bin/bash
# Packs a directory as an image archive in the format of `docker save`. This is several times faster than buildah.
#
# usage: pack-image.sh ROOT IMAGE CONFIG OUT.tar     CONFIG is a JSON object with keys such as Env and Entrypoint
set -euo pipefail
root=$1 image=$2 config=$3 out=$4
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

tar -c -f "$work/layer.tar" -C "$root" .
jq -n --arg architecture "$(dpkg --print-architecture)" --argjson config "$config" \
  --arg layer "sha256:$(openssl dgst -sha256 -r "$work/layer.tar" | cut -d ' ' -f 1)" \
  '{os: "linux", $architecture, $config, rootfs: {type: "layers", diff_ids: [$layer]}}' > "$work/config.json"
jq -n --arg image "$image" '[{Config: "config.json", RepoTags: [$image], Layers: ["layer.tar"]}]' > "$work/manifest.json"
tar -c -f "$out" -C "$work" manifest.json config.json layer.tar
