#!/usr/bin/env bash
# Packages a built binary:
#
#   pack.sh PROGRAM ARCH DIRECTORY FORMAT...      such as: pack.sh bin/kafkasync amd64 dist deb rpm tar.gz
#
# Generating the texts needs a binary that runs on this machine: KAFKASYNC, or PROGRAM itself.
set -euo pipefail
program=$(realpath "$1") ARCH=$2 folder=$3
shift 3
texts=$(realpath "${KAFKASYNC:-$program}")
mkdir -p "$folder"
folder=$(realpath "$folder")
cd "$(dirname "${BASH_SOURCE[0]}")/../.."

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
PREFIX=$work/usr
VERSION=$("$texts" --version | sed -n 's/^kafkasync *//p')
[[ $VERSION == v* ]] || VERSION=v0.0.0-$VERSION # built without git
# The timestamp of all files, for reproducible packages.
SOURCE_DATE_EPOCH=$(git log -1 --format=%ct 2>/dev/null || date +%s)
export ARCH PREFIX VERSION SOURCE_DATE_EPOCH
umask 022

# put FILE writes the standard input to a file below the prefix.
put() { install -D -m 0644 /dev/stdin "$PREFIX/$1"; }

# licences prints those of everything that the program is linked with.
licences() {
	cat LICENSE
	printf '\n=== Go\n\n' && cat "$(go env GOROOT)/LICENSE"
	go list -deps -f '{{with .Module}}{{if not .Main}}{{.Path}} {{.Dir}}{{end}}{{end}}' ./cmd/kafkasync | sort -u | while read -r module dir; do
		find "$dir" -maxdepth 1 '(' -iname 'licen[cs]e*' -o -iname 'notice*' ')' | sort | while read -r file; do
			printf '\n=== %s\n\n' "$module" && cat "$file"
		done
	done
	printf '\n=== librdkafka\n\n' && cat "$(go list -f '{{.Dir}}' github.com/confluentinc/confluent-kafka-go/v2/kafka/librdkafka_vendor)/LICENSES.txt"
}

install -D -m 0755 "$program" "$PREFIX/bin/kafkasync"
put lib/systemd/system/kafkasync.service <deploy/systemd/kafkasync.service
put lib/systemd/system/kafkasync-stores.service <deploy/systemd/kafkasync-stores.service
put share/kafkasync/environment <deploy/package/environment
put share/kafkasync/kafkasync.schema.json <config/kafkasync.schema.json
"$texts" completion bash | put share/bash-completion/completions/kafkasync
"$texts" completion zsh | put share/zsh/site-functions/_kafkasync
"$texts" completion fish | put share/fish/vendor_completions.d/kafkasync.fish
"$texts" manual "$PREFIX/share/man/man1"
gzip -9n "$PREFIX"/share/man/man1/*.1
licences | put share/doc/kafkasync/copyright
put share/doc/kafkasync/CHANGELOG.md <CHANGELOG.md
# The example of the manual has every key, and a test of package config reads it.
awk '/^```yaml$/ { on = 1; next } /^```$/ && on { exit } on' docs/reference/configuration.md | put share/doc/kafkasync/examples/kafkasync.yaml

find "$PREFIX" -exec touch -h -d "@$SOURCE_DATE_EPOCH" {} +

name=kafkasync_${VERSION#v}_linux_$ARCH
for format in "$@"; do
	file=$folder/$name.$format
	case $format in
	tar.gz) tar -C "$work" --sort=name --owner=0 --group=0 --numeric-owner --transform "s,^usr,$name," -c usr | gzip -9n >"$file" ;;
	*) (cd deploy/package && go tool nfpm package -p "$format" -t "$file" >&2) ;;
	esac
	echo "$file"
done
