#!/usr/bin/env bash
# Runs Go tests against shared servers, and always stops the servers afterward. Arguments are passed
# to go test. Each "--" starts the arguments of another go test run, for packages that need
# different flags. A single summary covers all runs. With NEXT_TIER=TARGET, the summary does not list
# the skipped tests, and a line above it says that "make TARGET" runs them. With PASSED_TESTS=FILE,
# the tests run through test-once.sh.
set -euo pipefail
# shellcheck source=scripts/lib.sh
. "$(dirname "$0")/lib.sh"

work=$(mktemp -d "${TMPDIR:-/tmp}/compactor-test.XXXXXX")
state=$work/servers.json
finish() {
	"$root/scripts/dev-down.sh" "$state" || log "servers of $state could not be stopped"
	rm -rf "$work"
}
trap finish EXIT
trap 'exit 130' INT
trap 'exit 143' TERM

"$root/scripts/dev-up.sh" "$state" $$ >/dev/null
export COMPACTOR_TESTENV=$state
export GOGC=${GOGC:-300} # For the compiler and the linker; see the Makefile.
cd "$root"
go_tests() {
	local failed=0 args=() cgo go_test=(go test -json)
	[ -z "${PASSED_TESTS:-}" ] || go_test=(scripts/test-once.sh "$PASSED_TESTS")
	for arg in "$@" --; do
		if [ "$arg" != -- ]; then
			args+=("$arg")
			continue
		fi
		cgo=0 # Matches the Makefile. Only the race detector needs cgo.
		[[ " ${args[*]} " != *" -race "* ]] || cgo=1
		# More than two packages at a time would compete for servers and CPUs and distort timing tests.
		CGO_ENABLED=$cgo "${go_test[@]}" -p 2 -timeout 60m "${args[@]}" || failed=1
		args=()
	done
	# This line is no test event, so gotestsum prints it as it is, just above its summary.
	[ -z "${NEXT_TIER:-}" ] || echo "The tests that the summary counts as skipped are slower or need more software. \"make $NEXT_TIER\" runs them."
	return $failed
}
export -f go_tests
"$gotestsum" --format "${GOTESTSUM_FORMAT:-pkgname-and-test-fails}" ${NEXT_TIER:+--hide-summary=skipped} \
	--ignore-non-json-output-lines --raw-command -- bash -c 'go_tests "$@"' go_tests "$@"
