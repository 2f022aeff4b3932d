#!/usr/bin/env bash
# Fails if the package in one of the given directories has changed incompatibly
# since the latest release. Before v1.0.0, the baseline is the last commit to
# CHANGELOG.md, so an incompatible change must be recorded there.
#
# "make lint" builds bin/apidiff and then runs this script.
set -euo pipefail
cd "$(dirname "$0")/.."
apidiff=$PWD/bin/apidiff

baseline=$(git describe --tags --abbrev=0 --match 'v[1-9]*' 2>/dev/null ||
	git log -1 --format=%h -- CHANGELOG.md)
old=$(mktemp -d)
trap 'rm -rf "$old"' EXIT
git archive "$baseline" | tar -x -C "$old"

# To apidiff, a type with another import path is another type, so give the
# baseline the current module path.
old_path=$(go -C "$old" list -m)
new_path=$(go list -m)
find "$old" \( -name '*.go' -o -name go.mod \) -exec sed -i.bak "s#$old_path#$new_path#g" {} +

for dir in "$@"; do
	if [ ! -d "$old/$dir" ]; then
		echo "$dir: new since $baseline"
		continue
	fi
	(cd "$old/$dir" && "$apidiff" -allow-internal -w "$old/api" .)
	changes=$(cd "$dir" && "$apidiff" -allow-internal -incompatible "$old/api" .)
	if [ -n "$changes" ]; then
		printf '%s: incompatible with %s:\n%s\n' "$dir" "$baseline" "$changes"
		exit 1
	fi
	echo "$dir: compatible with $baseline"
done
