#!/usr/bin/env bash
# Runs the named benchmark, or lists the benchmarks. docs/internals/benchmarks.md has the results.
set -euo pipefail
# shellcheck source=scripts/lib.sh
. "$(dirname "$0")/lib.sh"
cd "$root"

usage() {
	cat <<'EOF'
Usage: make bench NAME=...

  tpch         Compaction of real and TPC-H data, against DuckDB, Polars, Spark, iceberg-go and Zamboni
  cores        The cores that one file group of 500 MB keeps busy, against release 0.5.0
  backlog      Eight partitions on a store with slow connections, with and without a claim
  steady       The cost of scheduled runs on a growing table, against Spark
  fullsize     Three weeks of the Kubernetes CronJob on 8 GiB, with full-size files
  queries      The cost of queries after appends, updates and upserts, against Spark
  upserts      The cost of queries on 40 million rows with each kind of delete file
  scheduled    The reads and CPU time of a day of runs on a table with a long history
  incremental  The metadata that a run reads and writes, with up to a million files or 1,000 tables
  latency      Small files on S3 with 30 ms of latency, throttling and stalls, against rclone
  metadata     Tables with up to 5 million manifest entries, against Iceberg Java
  history      Expiration and orphan removal with many schemas or snapshots
  files        Compaction of 100,000 files in 5,000 partitions
  check        Checking 100,000 files on S3, against listing them
  convert      Converting equality deletes, against rewriting the table
  go           All Go microbenchmarks
  claim        Bakery latency and throughput on 1 and 3 nodes
  cluster      Data skipping after sorting, against Spark and DuckDB
  maintenance  Expiration and orphan removal, against iceberg-go
  trash        Moving 10,000 orphans to the trash, against rclone
  memory       Peak memory use relative to --memory
  hold         Claim hold times while compacting a 1 GiB table
  conflict     Concurrent writes, against iceberg-go and Spark
  machines     Sorting on 1, 2 and 4 processes and on Spark
  workers      The speedup from 4 shards or Spark workers with capped bandwidth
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

# use_spark installs Spark, and exports the settings that spark.py expects.
use_spark() {
	scripts/setup.sh spark
	scripts/setup.sh test

	# PySpark is large, so it is imported from the environment that the tests use.
	local packages=("$cache"/engines-spark/lib/python*/site-packages) sqlite=("$cache"/reference-catalog/sqlite-jdbc-*.jar)
	export JAVA_HOME=$java_home SPARK_HOME=${packages[0]}/pyspark PYTHONPATH=${packages[0]}
	export BENCH_SPARK_JARS="$cache/iceberg-spark-$spark_scala-$iceberg_version/*:${sqlite[0]}"
}

# build_baseline builds release 0.5.0 from the Git history, once, and exports its path.
build_baseline() {
	local commit=30a6b13e
	local source=$cache/baseline-$commit
	export TPCH_BASELINE=$source/bin/compactor
	[ ! -x "$TPCH_BASELINE" ] || return 0

	mkdir -p "$source"
	git archive "$commit" | tar -x -C "$source" || die "cannot extract commit $commit; set TPCH_BASELINE to the binary of a release"
	make -C "$source" build >&2
}

# tpch builds the selected Go programs and runs the named script of internal/testing/bench.
tpch() {
	[ "$(uname)" = Linux ] || die "the tpch benchmark needs Linux"
	scripts/setup.sh bench
	use_spark
	[ -n "${TPCH_COMPACTOR:-}" ] || make build >&2
	if [[ ${TPCH_TOOLS:-iceberg-go} == *iceberg-go* ]]; then
		go build -tags bench -o bin/iceberggo ./internal/testing/bench/iceberggo
	fi

	export TPCH_DIR=${TPCH_DIR:-$cache/tpch} TPCH_COMPACTOR=${TPCH_COMPACTOR:-bin/compactor} TPCH_ICEBERG_GO=$root/bin/iceberggo
	"$cache/engines-bench/bin/python" -B "internal/testing/bench/$1.py"
}

# scale runs the named script in internal/testing/bench with the settings that harness.py expects.
# Further arguments replace the command that starts Python.
scale() {
	local python=("${@:2}")
	[ "$#" -gt 1 ] || python=("$cache/engines-bench/bin/python")
	[ "$(uname)" = Linux ] || die "the $1 benchmark needs Linux"
	scripts/setup.sh test
	scripts/setup.sh bench
	[ -n "${BENCH_COMPACTOR:-}" ] || make build >&2
	go build -tags bench -o bin/benchproxy ./internal/testing/bench/proxy

	export BENCH_DIR=${BENCH_DIR:-$cache/scale} BENCH_COMPACTOR=${BENCH_COMPACTOR:-bin/compactor}
	PATH=$root/bin:$cache/minio-$minio_version/bin:$cache/rclone/bin:$java_home/bin:$PATH CLASSPATH="$cache/reference-catalog/*" \
		"${python[@]}" -B "internal/testing/bench/$1.py"
}

case ${1:-} in
backlog | latency | metadata | history | scheduled | incremental | files | check) scale "$1" ;;
steady)
	scripts/setup.sh integration
	use_spark
	BENCH_DUCKDB_PYTHON=$cache/engines-python/bin/python scale steady
	;;
fullsize)
	scripts/setup.sh integration
	use_spark
	build_devenv
	# All servers are local, and DuckDB ignores no_proxy. The tests' Python has its Iceberg extension.
	BENCH_TIMEOUT=${BENCH_TIMEOUT:-3600} scale fullsize env -u http_proxy -u HTTP_PROXY "$devenv" exec 3 "$cache/engines-python/bin/python"
	;;
queries | upserts)
	scripts/setup.sh integration
	[ "$1" = upserts ] || scripts/setup.sh streams
	use_spark
	sqlite=("$cache"/oracle/sqlite-jdbc-*.jar)
	export BENCH_FLINK_JARS="$cache/flink/*:${sqlite[0]}" BENCH_JAVA_JARS="$cache/oracle/*" TPCH_DIR=${TPCH_DIR:-$cache/tpch}
	# Spark is not timed here, and its jobs are too short to repay the optimizing compiler.
	export SPARK_SUBMIT_OPTS='-XX:TieredStopAtLevel=1 -XX:ReservedCodeCacheSize=256m -XX:+UseSerialGC'
	BENCH_DUCKDB_PYTHON=$cache/engines-python/bin/python scale "$1"
	;;
tpch)
	[[ ${TPCH_TOOLS:-} != *baseline* || -n ${TPCH_BASELINE:-} ]] || build_baseline
	tpch tpch
	;;
cores)
	[ -n "${TPCH_BASELINE:-}" ] || build_baseline
	TPCH_SCALE=${TPCH_SCALE:-3} TPCH_TOOLS=compactor tpch cores
	;;
convert) TPCH_TOOLS=compactor tpch convert ;;
go) run 'test' ./... -run '^$' -bench . -benchmem ;;
claim) run 'test' ./pkg/claim -run '^$' -bench Bakery -benchtime 500x ;;
cluster) run 'integration spark' ./internal/engine -run '^TestBenchCluster$' ;;
maintenance) run 'test' ./cmd/compactor -run '^TestBenchMaintenance$' ;;
trash) run 'test bench' ./cmd/compactor -run '^TestBenchTrash$' ;;
memory) run 'test integration' ./cmd/compactor -run '^TestBenchMemory$' ;;
hold) run 'test integration bench' ./cmd/compactor -run '^TestBenchHold$' ;;
conflict) run 'test integration spark' ./internal/testing/interop -run '^TestBenchConflict$' ;;
machines) run 'test integration spark' ./internal/testing/interop -run '^TestBenchMachines$' ;;
workers) run 'test integration spark' ./internal/testing/interop -run '^TestBenchWorkers$' ;;
"") usage ;;
*)
	echo "unknown benchmark: $1" >&2
	usage >&2
	exit 2
	;;
esac
