#!/usr/bin/env bash
# `make package`: builds kafkasync for the architectures that are named, and packs each as a tarball, a .deb and an .rpm.
# RELEASE, if set, is the version that the binary reports.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."
export GOOS=linux CGO_ENABLED=1 KAFKASYNC=bin/kafkasync
rm -rf dist # of another version
for arch in "$@"; do
	cc=$(go env CC)
	if [[ $arch != "$(go env GOHOSTARCH)" ]]; then
		case $arch in
		amd64) cc=x86_64-linux-gnu-gcc ;;
		arm64) cc=aarch64-linux-gnu-gcc ;;
		*) echo "package: want amd64 or arm64, not $arch" >&2 && exit 2 ;;
		esac
		if ! command -v "$cc" >/dev/null; then
			package=gcc-${cc%-gcc}
			echo "package: kafkasync is linked with C code, and this machine has no $cc for $arch: apt-get install ${package//_/-}, or make package ARCHS=$(go env GOHOSTARCH)" >&2
			exit 1
		fi
	fi
	GOARCH=$arch CC=$cc go build -trimpath -ldflags "-w -X main.release=${RELEASE-}" -o "bin/kafkasync-$arch" ./cmd/kafkasync
	deploy/package/pack.sh "bin/kafkasync-$arch" "$arch" dist tar.gz deb rpm
done
