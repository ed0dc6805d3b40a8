#!/usr/bin/env bash
# `make try-packages`: unpacks every package in dist/, and runs its program, under qemu if it is for another architecture.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."

# need PROGRAM PACKAGE exits, naming the package to install, if the program is missing.
need() { command -v "$1" >/dev/null || { echo "try-packages: this machine has no $1: apt-get install $2" >&2 && exit 1; }; }

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
for file in dist/*; do
	root=$work/$(basename "$file")
	mkdir -p "$root/usr"
	case $file in
	*.deb) dpkg-deb -x "$file" "$root" ;;
	*.rpm) need rpm rpm && rpm --root "$root" --nodeps --noscripts --ignorearch -i "$file" 2>&1 ;;
	*.tar.gz) tar -xzf "$file" --strip-components=1 -C "$root/usr" ;;
	esac
	run=()
	case $(go env GOHOSTARCH):$file in
	amd64:*_arm64.*) need qemu-aarch64-static qemu-user-static && run=(qemu-aarch64-static -L /usr/aarch64-linux-gnu) ;;
	arm64:*_amd64.*) need qemu-x86_64-static qemu-user-static && run=(qemu-x86_64-static -L /usr/x86_64-linux-gnu) ;;
	esac
	echo "$file: $("${run[@]}" "$root/usr/bin/kafkasync" --version | tr -s '\n ' ' ')"
	# All packages hold the same files.
	(cd "$root/usr" && find . -type f | sort) >"$root.files"
	diff "${first:=$root.files}" "$root.files"
done
