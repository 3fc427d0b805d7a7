#!/bin/bash
# Builds the images and writes them as docker archives: DIR/lictor.tar, lictor-sidecar.tar, lictor-operator.tar.
#
# usage: deploy/images.sh DIR        LICTOR_PROFILE=release or dev builds faster than the default, dist (deploy/optimize.sh)
#                                    LICTOR_BIN_DIR=DIR takes the programs in there instead of building them
#                                    LICTOR_IMAGE_LAYOUT=minimal makes /consul the program (default consul)
#
# The names are localhost/NAME:VERSION, which is what the chart asks for by default. Binaries come from cargo on
# this machine; the images from docker where its engine answers, else from buildah as root, which needs no engine.
set -euo pipefail
[ $# = 1 ] || { sed -n '4,6s/^# //p' "$0" >&2; exit 2; }
case ${LICTOR_IMAGE_LAYOUT:-consul} in
  consul) agent_target=lictor ;;
  minimal) agent_target=lictor-minimal ;;
  *) echo "images.sh: LICTOR_IMAGE_LAYOUT is '$LICTOR_IMAGE_LAYOUT'; use consul or minimal" >&2; exit 2 ;;
esac
mkdir -p "$1"; out=$(realpath "$1")
given=${LICTOR_BIN_DIR:+$(realpath "$LICTOR_BIN_DIR")}
cd "$(dirname "$0")/.."
deploy/preflight.sh strip readelf
docker info >/dev/null 2>&1 || command -v buildah >/dev/null || { echo "images.sh: start Docker or install buildah" >&2; exit 2; }
profile=${LICTOR_PROFILE:-dist}
names="lictor lictor-sidecar lictor-operator"

version=$(cargo pkgid -p lictor); version=${version##*[#@]}
work=$(mktemp -d); trap 'rm -rf "$work"' EXIT
commit=$(deploy/commit.sh)
if [[ -n $commit && $profile =~ ^(dist|release)$ ]]; then export LICTOR_COMMIT=$commit; fi
directory=$given
[[ -n $given || $profile != dist ]] || directory=$(deploy/optimize.sh)
[ -n "$directory" ] || deploy/preflight.sh jq
# the whole workspace, so that nothing is compiled again that the tests have compiled
[ -n "$directory" ] || artifacts=$(cargo build --profile "$profile" --workspace --bins --message-format json-render-diagnostics)
for name in $names; do
  binary=$directory/$name
  [ -n "$directory" ] || binary=$(jq -r --arg name "$name" 'select(.reason == "compiler-artifact" and .target.name == $name) | .executable // empty' <<< "$artifacts")
  mkdir -p "$work/$name"
  strip -o "$work/$name/$name" "$binary"
  ! readelf -l "$work/$name/$name" | grep -q INTERP || { echo "images.sh: $name is not a static executable" >&2; exit 1; }
done
deploy/image-root.sh "$work/lictor" "$work/lictor-home"
mkdir "$work/lictor-link"; ln -s lictor "$work/lictor-link/consul"

for name in $names; do
  image=localhost/$name:$version
  target=$name; [ "$name" != lictor ] || target=$agent_target
  build=(--build-context "build=$work" --target "$target" -t "$image" -f deploy/Dockerfile)
  build+=(--label "org.opencontainers.image.version=$version")
  # Given programs may come from another commit.
  if [[ -n $commit && -z $given ]]; then build+=(--label "org.opencontainers.image.revision=$commit"); fi
  rm -f "$out/$name.tar"
  if docker info >/dev/null 2>&1; then
    docker buildx build -q "${build[@]}" --output "type=docker,dest=$out/$name.tar" "$work" >/dev/null
  else
    store=(--root "$work/.store" --runroot "$work/.run" --storage-driver vfs)
    buildah "${store[@]}" bud -q --isolation chroot "${build[@]}" "$work" >/dev/null
    buildah "${store[@]}" push -q "$image" "docker-archive:$out/$name.tar:$image"
  fi
  echo "$out/$name.tar $image $(stat -c %s "$work/$name/$name") bytes"
done
