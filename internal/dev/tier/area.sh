#!/usr/bin/env bash
# area.sh AREA COMMAND...: runs a go test command on the tests of an area of make slow. Call it in
# the root of the repository.
set -euo pipefail

area=$1
shift

# The examples are a module of their own.
if [[ $area == examples ]]; then
	cd examples
fi

# The package and the name of each test of the area, one test on a line.
tests=$(find . -name '.?*' -prune -o -name '*_test.go' -exec awk -v call="tier.set(t, tier.$area)" '
	/^func Test/             { test = $2; sub(/\(.*/, "", test) }
	index(tolower($0), call) { dir = FILENAME; sub(/\/[^\/]*$/, "", dir); print dir, test }
' {} +)

if [[ -z $tests ]]; then
	echo "no test is in the area '$area': CONTRIBUTING.md lists the areas" >&2
	exit 2
fi

names=$(cut -d' ' -f2 <<<"$tests" | paste -sd'|' -)
mapfile -t packages < <(cut -d' ' -f1 <<<"$tests" | sort -u)

status=0
"$@" -run "^($names)\$" "${packages[@]}" || status=$?

echo "area $area: exit status $status after $((SECONDS / 60)) min $((SECONDS % 60)) s"
exit "$status"
