#!/usr/bin/env bash
# Starts PostgreSQL, MinIO and an Iceberg REST catalog in the background, unless they are
# already running, and prints their connection settings.
#
#   scripts/dev-up.sh [STATE [OWNER]]
#
# STATE is the path of the state file. The servers stop when the process with PID OWNER exits.
set -euo pipefail
# shellcheck source=scripts/lib.sh
. "$(dirname "$0")/lib.sh"

"$root/scripts/setup.sh" test
build_devenv

state=${1:-$dev_state}
[[ $state == /* ]] || state=$PWD/$state
if "$devenv" show "$state" 2>/dev/null; then
	exit
fi
rm -f "$state"
umask 077
# Job control gives the servers their own process group, so they outlive Ctrl-C and the terminal.
set -m
nohup "$devenv" serve "$state" "${2:-0}" >"$state.log" 2>&1 </dev/null &
set +m
until [ -e "$state" ]; do
	if ! kill -0 $! 2>/dev/null; then
		cat "$state.log" >&2
		exit 1
	fi
	sleep 0.1
done
"$devenv" show "$state"
