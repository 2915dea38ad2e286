#!/usr/bin/env bash
# Stops the servers that scripts/dev-up.sh started, if any are running.
set -euo pipefail
# shellcheck source=scripts/lib.sh
. "$(dirname "$0")/lib.sh"

state=${1:-$dev_state}
if [ ! -e "$state" ]; then
	log "no servers are running"
	exit
fi
kill "$(sed -n 's/^  "pid": \([0-9]*\),$/\1/p' "$state")" 2>/dev/null || true
while "$devenv" show "$state" >/dev/null 2>&1; do
	sleep 0.1
done
# A clean shutdown removes the state file. After a crash, keep the log for debugging.
if [ -e "$state" ]; then
	rm "$state"
else
	rm -f "$state.log"
fi
