#!/usr/bin/env bash
# Runs the named benchmark, or lists the benchmarks. docs/performance.md has the results.
set -euo pipefail
cd "$(dirname "$0")/.."

usage() {
	cat <<'EOF'
Usage: make bench NAME=...

  go           All Go microbenchmarks
  claim        Bakery latency and throughput on 1 and 3 nodes
  rewrite      The engines that rewrite data files
  readers      DuckDB and PyArrow read speed on the output of each engine
  deletes      Compaction of upsert tables, against iceberg-go and DuckDB
  cluster      Data skipping after sorting, against Spark and DuckDB
  nights       Write amplification and quality of nightly sorts
  maintenance  Expiration and orphan removal, against iceberg-go
  memory       Peak memory use relative to --memory
  hold         Claim hold times while compacting a 1 GiB table
  quiet        The effect of --min-partition-idle on a streaming table
  conflict     Concurrent writes, against iceberg-go and Spark
  machines     Sorting on 1, 2 and 4 processes and on Spark
EOF
}

# run installs the setup.sh groups in its first argument, and passes the other arguments to go test.
run() {
	for group in $1; do
		scripts/setup.sh "$group"
	done
	shift
	go test -tags bench,interop,spark -p 1 -count 1 -timeout 3h -v "$@"
}

case ${1:-} in
go) run 'test' ./... -run '^$' -bench . -benchmem ;;
claim) run 'test' ./pkg/claim -run '^$' -bench Bakery -benchtime 500x ;;
rewrite) run 'integration' ./pkg/rewrite -run '^TestBenchEngines$' ;;
readers) run 'integration' ./pkg/rewrite -run '^TestBenchReaders$' ;;
deletes) run 'integration' ./pkg/rewrite -run '^TestBenchDeletes$' ;;
cluster) run 'integration spark' ./pkg/rewrite -run '^TestBenchCluster$' ;;
nights) run '' ./pkg/rewrite -run '^TestBenchNights$' ;;
maintenance) run 'test' ./cmd/compactor -run '^TestBenchMaintenance$' ;;
memory) run 'test' ./cmd/compactor -run '^TestBenchMemory$' ;;
hold) run 'test integration bench' ./cmd/compactor -run '^TestBenchHold$' ;;
quiet) run 'test' ./cmd/compactor -run '^TestBenchPartitionIdle$' ;;
conflict) run 'test integration spark' ./internal/interop -run '^TestBenchConflict$' ;;
machines) run 'test integration spark' ./internal/interop -run '^TestBenchMachines$' ;;
"") usage ;;
*)
	echo "unknown benchmark: $1" >&2
	usage >&2
	exit 2
	;;
esac
