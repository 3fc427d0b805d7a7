#!/bin/bash
# Adds the links, directories and CA certificates of the lictor image, for the Dockerfile and for images.sh.
#
# usage: deploy/image-root.sh ROOT HOME        ROOT becomes / and holds the binary; HOME becomes /consul
set -euo pipefail
[ $# = 2 ] || { sed -n '4s/^# //p' "$0" >&2; exit 2; }
root=$1 home=$2
umask 022

mkdir -p "$root"/{bin,usr/local/bin,etc/ssl/certs,tmp} "$home"/{data,config}
chmod 1777 "$root/tmp"
for name in bin/consul bin/lictor usr/local/bin/docker-entrypoint.sh; do
  ln -s /lictor "$root/$name"
done

# Cloud auto-join and HTTPS checks verify public certificates.
for bundle in /etc/ssl/certs/ca-certificates.crt /etc/pki/tls/certs/ca-bundle.crt; do
  if [ -f "$bundle" ]; then
    install -m 644 "$bundle" "$root/etc/ssl/certs/ca-certificates.crt"
    exit
  fi
done
echo "image-root.sh: this machine has no CA bundle, so the image trusts no public CA" >&2
