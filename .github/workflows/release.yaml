# A version tag builds the archives, packages, images and chart, and attaches them to a draft release.
# If the repository variable IMAGE_REGISTRY is set (HOST/PATH), the images and the chart are also
# pushed there with the secrets REGISTRY_USER and REGISTRY_PASSWORD.
name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  test:
    uses: ./.github/workflows/ci.yaml
    with:
      mode: full

  build:
    strategy:
      matrix:
        include:
          - { arch: amd64, runner: ubuntu-24.04 }
          - { arch: arm64, runner: ubuntu-24.04-arm }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 150
    env:
      LICTOR_REQUIRE_PGO: 1
    steps:
      - uses: actions/checkout@v4
      - name: Check that the tag matches the crate and the chart
        run: |
          version=$(cargo pkgid -p lictor)
          test "v${version##*[#@]}" = "$GITHUB_REF_NAME"
          grep -Fx "appVersion: ${GITHUB_REF_NAME#v}" charts/lictor/Chart.yaml
      - name: Build
        run: |
          rustup component add llvm-tools
          deploy/zip.sh dist
          deploy/debian.sh dist
          docker buildx create --use
          deploy/images.sh images
          for image in images/*.tar; do
            mv "$image" "dist/$(basename "$image" .tar)_${GITHUB_REF_NAME#v}_image_${{ matrix.arch }}.tar"
          done
      - name: Run the demo
        run: |
          "target/$(rustc --print host-tuple)/dist/lictor" demo --once
      - uses: actions/upload-artifact@v4
        with:
          name: ${{ matrix.arch }}
          path: dist

  publish:
    needs: [test, build]
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v4
      - uses: actions/download-artifact@v4
        with:
          path: dist
          merge-multiple: true
      - name: Package the chart
        run: helm package charts/lictor --destination dist
      - name: Push the images and the chart
        if: vars.IMAGE_REGISTRY != ''
        env:
          REGISTRY: ${{ vars.IMAGE_REGISTRY }}
          REGISTRY_USER: ${{ secrets.REGISTRY_USER }}
          REGISTRY_PASSWORD: ${{ secrets.REGISTRY_PASSWORD }}
        run: |
          version=${GITHUB_REF_NAME#v}
          docker login "${REGISTRY%%/*}" --username "$REGISTRY_USER" --password-stdin <<< "$REGISTRY_PASSWORD"
          for name in lictor lictor-sidecar lictor-operator; do
            image=$REGISTRY/$name:$version
            for arch in amd64 arm64; do
              docker load --input "dist/${name}_${version}_image_$arch.tar"
              docker tag "localhost/$name:$version" "$image-$arch"
              docker push "$image-$arch"
            done
            docker buildx imagetools create --tag "$image" "$image-amd64" "$image-arm64"
          done
          helm push "dist/lictor-$version.tgz" "oci://$REGISTRY/charts"
      - name: Create a draft release
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          (cd dist && sha256sum -- *) > SHA256SUMS
          gh release create "$GITHUB_REF_NAME" --draft --verify-tag --notes-file CHANGELOG.md dist/* SHA256SUMS
