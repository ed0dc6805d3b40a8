#!/usr/bin/env bash
# area.sh AREA COMMAND...: runs a go test command on the tests of an area of make slow, once in each
# module. Call it in the root of the repository.
set -euo pipefail

area=$1
shift
root=$PWD

# tests prints the package and the name of each test of the area, in the current module.
tests() {
	find . \( -path ./examples -o -name '.?*' \) -prune -o -name '*_test.go' -exec awk -v call="tier.set(t, tier.$area)" '
		/^func Test/             { test = $2; sub(/\(.*/, "", test) }
		index(tolower($0), call) { dir = FILENAME; sub(/\/[^\/]*$/, "", dir); print dir, test }
	' {} +
}

if [[ -z $(tests) ]]; then
	echo "no test is in the area '$area': CONTRIBUTING.md lists the areas" >&2
	exit 2
fi

status=0
for module in . examples; do
	cd "$root/$module"
	names=$(tests | cut -d' ' -f2 | paste -sd'|' -)
	mapfile -t packages < <(tests | cut -d' ' -f1 | sort -u)

	if [[ -n $names ]]; then
		"$@" -run "^($names)\$" "${packages[@]}" || status=$?
	fi
done

echo "area $area: exit status $status after $((SECONDS / 60)) min $((SECONDS % 60)) s"
exit "$status"
