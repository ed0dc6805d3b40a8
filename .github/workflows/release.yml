# A tag that is a version, such as v0.7.0, publishes a release: the packages with their checksums, and the image.
name: release

on:
  push:
    tags: ["v[0-9]+.[0-9]+.[0-9]+"]

permissions:
  contents: read

env:
  RELEASE: ${{ github.ref_name }}
  IMAGE: ghcr.io/kafkasync/kafkasync

jobs:
  packages:
    runs-on: ubuntu-24.04
    # As in the Dockerfile: the program runs on no glibc that is older than the one it was linked with.
    container: golang:1.27-bookworm
    steps:
      - uses: actions/checkout@v7
      - name: See that the manifests and the changelog name this release
        run: |
          grep -Fx "## $RELEASE" CHANGELOG.md
          for file in deploy/kubernetes/*.yaml; do grep -F "image: $IMAGE:$RELEASE" "$file"; done
      - name: Install the compiler for arm64
        run: apt-get update && apt-get install -y --no-install-recommends gcc-aarch64-linux-gnu libc6-dev-arm64-cross
      - name: Build the packages
        run: |
          git config --global --add safe.directory "$PWD" # the checkout belongs to another user, and Go asks git for the commit
          make package
          bin/kafkasync-amd64 --version | grep -Ex "kafkasync +$RELEASE"
          cd dist && sha256sum kafkasync_* >checksums.txt
      - uses: actions/upload-artifact@v7
        with: {name: packages, path: dist, if-no-files-found: error}

  # Each processor builds its own image: the C code would take very long under emulation.
  image:
    needs: packages
    strategy:
      matrix:
        include:
          - {arch: amd64, runner: ubuntu-24.04}
          - {arch: arm64, runner: ubuntu-24.04-arm}
    runs-on: ${{ matrix.runner }}
    permissions:
      contents: read
      packages: write
    env:
      ARCH: ${{ matrix.arch }}
    steps:
      - uses: actions/checkout@v7
      - name: Build the image
        run: |
          docker build --build-arg RELEASE --tag "$IMAGE:$RELEASE-$ARCH" .
          docker run --rm "$IMAGE:$RELEASE-$ARCH" --version | grep -Ex "kafkasync +$RELEASE"
      - name: Push it
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          echo "$GH_TOKEN" | docker login --username "$GITHUB_ACTOR" --password-stdin ghcr.io
          docker push "$IMAGE:$RELEASE-$ARCH"

  publish:
    needs: [packages, image]
    runs-on: ubuntu-24.04
    permissions:
      contents: write
      packages: write
    env:
      GH_TOKEN: ${{ github.token }}
    steps:
      - uses: actions/checkout@v7
      - uses: actions/download-artifact@v8
        with: {name: packages, path: dist}
      - name: Give the images one name
        run: |
          echo "$GH_TOKEN" | docker login --username "$GITHUB_ACTOR" --password-stdin ghcr.io
          docker buildx imagetools create --tag "$IMAGE:$RELEASE" --tag "$IMAGE:latest" "$IMAGE:$RELEASE-amd64" "$IMAGE:$RELEASE-arm64"
      - name: Publish the packages, with this release's part of the changelog
        run: |
          awk -v heading="## $RELEASE" '/^## / { on = ($0 == heading); next } on' CHANGELOG.md >notes.md
          gh release create "$RELEASE" dist/* --verify-tag --title "$RELEASE" --notes-file notes.md
