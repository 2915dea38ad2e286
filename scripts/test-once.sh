#!/usr/bin/env bash
# Runs "go test -json ARGUMENTS" without the tests that passed in earlier calls with the same RECORD.
#
#   scripts/test-once.sh RECORD ARGUMENTS
#
# RECORD starts as an empty file, and is valid only while the source is unchanged. It holds the events
# of the tests that passed. They are printed again, so that a summary counts every test once.
set -euo pipefail

# Split at quotes, an event has its action in field 8, its package in 12 and its test in 16:
#   {"Time":"...","Action":"pass","Package":"compactor/pkg/claim","Test":"TestKey/empty",...}

# Names are unique only within a package, so go test starts each test binary through this branch.
if [ "$1" = --exec ]; then
	names=$(awk -F '"' -v package="$(go list -e -find .)" \
		'$8 == "pass" && $12 == package && $16 !~ "/" { print $16 }' "$2" | paste -s -d '|' -)
	exec "$3" "-test.skip=^($names)\$" "${@:4}"
fi

record=$(realpath "$1")
shift
events=$(mktemp)
trap 'rm -f "$events"' EXIT

cat "$record"
go test -json -exec "'$(realpath "$0")' --exec '$record'" "$@" | tee "$events"

# Only a successful run gets here. A test that skipped a subtest is not recorded. It runs again as a
# whole, because subtests can depend on each other.
awk -F '"' '
	$14 != "Test" { next }
	{ split($16, path, "/"); test = $12 " " path[1] }
	NR == FNR { if ($8 == "skip") skipped[test] = 1; next }
	($8 == "run" || $8 == "pass") && !(test in skipped)
' "$events" "$events" >>"$record"
