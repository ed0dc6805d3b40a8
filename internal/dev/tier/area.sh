#!/usr/bin/env bash
# area.sh AREA COMMAND...: runs a go test command on the packages that have a test of an area of
# make slow, once in each module. Call it in the root of the repository.
set -euo pipefail

area=$1
shift
root=$PWD

# packages prints the packages of the module in the current directory that name the area.
packages() {
	{ grep -rilE --include='*_test.go' --exclude-dir=examples --exclude-dir='.?*' "tier\.$area\b" . || true; } |
		sed 's|/[^/]*$||' | sort -u
}

if [[ -z $(packages) ]]; then
	echo "no test is in the area '$area': CONTRIBUTING.md lists the areas" >&2
	exit 2
fi

status=0
for module in . examples; do
	cd "$root/$module"
	mapfile -t found < <(packages)
	if ((${#found[@]} > 0)); then
		"$@" "${found[@]}" || status=$?
	fi
done

echo "area $area: exit status $status after $((SECONDS / 60)) min $((SECONDS % 60)) s"
exit "$status"
