#!/usr/bin/env bash
# Runs each fuzz target of the package for SECONDS (5 if not given). It writes an input that fails
# to testdata/fuzz, and from then on go test tries that too.
#
#   verify/fuzz.sh [SECONDS]
set -euo pipefail
cd "$(dirname "$0")/.."
tmp=$(mktemp -d)
trap 'rm -rf "$tmp"' EXIT
go test -c -fuzz=. -o "$tmp/fuzz.test" . # one build for all targets
targets=$("$tmp/fuzz.test" -test.list '^Fuzz')
[ -n "$targets" ] || { echo 'fuzz: the package has no fuzz targets'; exit 1; }
for target in $targets; do
	echo "-- $target"
	# Minimizing each new input would take longer than finding it.
	"$tmp/fuzz.test" -test.run '^$' -test.fuzz "^$target\$" -test.fuzztime "${1:-5}s" \
		-test.fuzzminimizetime 0x -test.fuzzcachedir "$tmp/corpus"
done
