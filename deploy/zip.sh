#!/bin/bash
# Packs lictor and lictor-sidecar as Consul's releases do: DIR/lictor_VERSION_linux_ARCH.zip.
#
# usage: deploy/zip.sh DIR           which program it packs: see deploy/binary.sh
#
# The agent is in it twice, as lictor and as consul: whoever moves one of them to a directory on PATH, as tutorials
# do, must not find that it was a link to the other.
set -euo pipefail
[ $# = 1 ] || { sed -n '4s/^# //p' "$0" >&2; exit 2; }
"$(dirname "$0")/preflight.sh" python3
mkdir -p "$1"; out=$(realpath "$1")
work=$(mktemp -d); trap 'rm -rf "$work"' EXIT
umask 022

"$(dirname "$0")/binary.sh" "$work"
cp "$work/lictor" "$work/consul"
version=$("$work/lictor" version | sed -n 's/^Revision lictor-//p')
case $(uname -m) in
  x86_64) arch=amd64 ;;
  aarch64) arch=arm64 ;;
  *) arch=$(uname -m) ;;
esac
archive=$out/lictor_${version}_linux_$arch.zip
python3 -m zipfile -c "$archive" "$work/lictor" "$work/consul" "$work/lictor-sidecar"
echo "$archive"
