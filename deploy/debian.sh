#!/bin/bash
# Builds the Debian package: DIR/lictor_VERSION_ARCH.deb.
#
# usage: deploy/debian.sh DIR        which program it packs: see deploy/binary.sh
#
# What it installs is listed in docs/install.md. The program is static: the package depends on nothing but systemd-sysusers,
# which makes its user. dpkg-deb is all else that is needed.
set -euo pipefail
[ $# = 1 ] || { sed -n '4s/^# //p' "$0" >&2; exit 2; }
"$(dirname "$0")/preflight.sh" dpkg dpkg-deb
mkdir -p "$1"; out=$(realpath "$1")
work=$(mktemp -d); trap 'rm -rf "$work"' EXIT
umask 022
root=$work/root
"$(dirname "$0")/binary.sh" "$root/usr/bin"
cd "$(dirname "$0")/.."

ln -s lictor "$root/usr/bin/consul"
install -D -m 644 deploy/systemd/consul{,-sidecar@,-gateway@}.service -t "$root/lib/systemd/system"
ln -s consul.service "$root/lib/systemd/system/lictor.service"
install -D -m 644 deploy/systemd/sysusers.conf "$root/usr/lib/sysusers.d/consul.conf"
install -D -m 644 LICENSE "$root/usr/share/doc/lictor/copyright"
cp -r docs/* deploy/from-consul.sh "$root/usr/share/doc/lictor"
install -D -m 644 deploy/examples/config/* -t "$root/usr/share/doc/lictor/examples"
install -d "$root/usr/share/man/man1"
deploy/man.sh "$root/usr/bin/lictor" | gzip -9n > "$root/usr/share/man/man1/lictor.1.gz"
ln -s lictor.1.gz "$root/usr/share/man/man1/consul.1.gz"
complete() { # SHELL FILE: a script for each name of the program
  install -d "$root/usr/share/$(dirname "$2")"
  for name in lictor consul; do
    "$root/usr/bin/lictor" completion "$1" | sed "s/lictor/$name/g" > "$root/usr/share/${2/NAME/$name}"
  done
}
complete bash bash-completion/completions/NAME
complete fish fish/vendor_completions.d/NAME.fish
complete zsh zsh/vendor-completions/_NAME

version=$("$root/usr/bin/lictor" version | sed -n 's/^Revision lictor-//p')
arch=$(dpkg --print-architecture)
install -D -t "$root/DEBIAN" deploy/debian/{postinst,prerm,postrm}
cat > "$root/DEBIAN/control" <<END
Package: lictor
Version: $version
Architecture: $arch
Maintainer: the lictor authors
Section: net
Priority: optional
Depends: systemd | systemd-standalone-sysusers
Provides: consul
Conflicts: consul
Replaces: consul
Installed-Size: $(du -sk "$root/usr" | cut -f 1)
Description: service mesh that speaks Consul
 An agent that keeps the catalog, health checks, KV, DNS and the mesh's certificates, with Consul's HTTP API,
 command line, configuration and DNS names. The command, the unit and the directories have Consul's names.
END
package=$out/lictor_${version}_$arch.deb
dpkg-deb --root-owner-group --build "$root" "$package" >/dev/null
echo "$package"
