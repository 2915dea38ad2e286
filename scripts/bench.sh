#!/usr/bin/env bash
# Runs the named benchmark, or lists the benchmarks. docs/performance.md has the methods and the results.
set -euo pipefail
# shellcheck source=scripts/lib.sh
. "$(dirname "$0")/lib.sh"
cd "$root"

usage() {
	cat <<'EOF'
Usage: make bench NAME=...

  suite     Every command next to its fastest peer or a floor, on a small input and one ten times larger
  day       A day of hourly runs on a growing partition, next to DuckDB
  fullsize  Three weeks of the Kubernetes CronJob on 8 GiB, with full-size files
  memory    Peak memory use relative to --memory
  cores     The cores that one file group of 500 MB keeps busy
  workers   The speedup from 4 shards or Spark workers with capped bandwidth
  claim     Bakery latency and throughput on 1 and 3 nodes

Each benchmark updates its results in docs/results and docs/performance.md.
suite, day, cores and fullsize read these variables. Lists are comma-separated, and an unknown name prints the choices.

  BENCH_JOBS       The jobs of suite or cores. suite also has the groups compaction, real and commands
  BENCH_TOOLS      The tools of suite
  BENCH_SIZES      For suite, small or large; real data counts as large. For the others, a percentage of the input,
                   which must be at least 10 for cores
  BENCH_RUNS       The most runs of a tool in a job of suite (default: 3). A tool stops early after twice as many seconds
  BENCH_COMPACTOR  The binary to measure, instead of a build of the checkout
  BENCH_BASELINE   A binary or a Git revision that suite runs as the tool baseline. Its results are printed, but not saved
  BENCH_PREPARE    If 1, only generate the inputs
  BENCH_TIMEOUT    The time limit of a run, in seconds
  BENCH_DIR        The parent of the directories tpch and scale, which cache the inputs for one benchmark at a time.
                   Delete an input after changing its generator
EOF
}

# run_go installs the setup.sh groups in its first argument, and passes the other arguments to go test.
run_go() {
	for group in $1; do
		scripts/setup.sh "$group"
	done
	shift
	go test -tags bench,interop,spark -p 1 -count 1 -timeout 3h -v "$@"
}

# run_python runs the named script in internal/testing/bench with the tools and settings that it expects.
# Further arguments replace the command that starts Python.
run_python() {
	local python=("${@:2}")
	[ "$#" -gt 1 ] || python=("$cache/engines-bench/bin/python")
	[ "$(uname)" = Linux ] || die "the $1 benchmark needs Linux"
	for group in integration spark bench; do
		scripts/setup.sh "$group"
	done
	[ -n "${BENCH_COMPACTOR:-}" ] || make build >&2
	go build -tags bench -o bin/benchproxy ./internal/testing/bench/proxy

	# PySpark is large, so it is imported from the environment that the tests use.
	local packages=("$cache"/engines-spark/lib/python*/site-packages) sqlite=("$cache"/reference-catalog/sqlite-jdbc-*.jar)
	export JAVA_HOME=$java17_home SPARK_HOME=${packages[0]}/pyspark PYTHONPATH=${packages[0]}
	export BENCH_SPARK_JARS="$cache/iceberg-spark-$spark_scala-$iceberg_version/*:${sqlite[0]}"
	export BENCH_DUCKDB_PYTHON=$cache/engines-python/bin/python # Only the tests' Python has DuckDB's Iceberg extension.
	export BENCH_DIR=${BENCH_DIR:-$cache} BENCH_COMPACTOR=${BENCH_COMPACTOR:-bin/compactor}
	PATH=$root/bin:$cache/minio-$minio_version/bin:$cache/rclone/bin:$java_home/bin:$PATH CLASSPATH="$cache/reference-catalog/*" \
		"${python[@]}" -B "internal/testing/bench/$1.py"
}

# build_baseline builds the Git revision in BENCH_BASELINE, once, and sets the variable to the path of the binary.
build_baseline() {
	local commit
	commit=$(git rev-parse --verify --quiet "$BENCH_BASELINE^{commit}") || die "BENCH_BASELINE is neither a file nor a Git revision: $BENCH_BASELINE"
	local source=$cache/baseline-$commit
	export BENCH_BASELINE=$source/bin/compactor
	[ ! -x "$BENCH_BASELINE" ] || return 0

	mkdir -p "$source"
	git archive "$commit" | tar -x -C "$source"
	make -C "$source" build >&2
}

# publish NAME COMMAND... runs a benchmark that prints one Markdown table. If it succeeds, the table goes into the docs.
publish() {
	mkdir -p bin
	"${@:2}" | tee "bin/$1.out"
	python3 -B internal/testing/bench/publish.py "$1" <"bin/$1.out"
}

# claim adds a table to the output of the bakery's Go benchmarks, in which each value precedes its unit.
claim() {
	run_go 'test' ./pkg/claim -run '^$' -bench Bakery -benchtime 500x | awk '
		{ print }
		$1 ~ /^BenchmarkBakery/ && NF > 3 {
			split("", value)
			for (i = 3; i < NF; i += 2) value[$(i + 1)] = $i
			sub(/^BenchmarkBakery/, "", $1)
			sub(/-[0-9]+$/, "", $1)
			rows = rows sprintf("| `%s` | %s | %s | %s |\n", $1, value["p50-ms"], value["p99-ms"], value["claims/s"])
		}
		END { printf "| Scenario | Median ms | 99th percentile ms | Claims per second |\n|---|---|---|---|\n%s", rows }'
}

case ${1:-} in
suite)
	[[ -z ${BENCH_BASELINE:-} || -f $BENCH_BASELINE ]] || build_baseline
	go build -tags bench -o bin/ ./internal/testing/bench/iceberggo/...
	run_python suite
	;;
fullsize)
	build_devenv
	# All servers are local, and DuckDB ignores no_proxy. The tests' Python has its Iceberg extension.
	BENCH_TIMEOUT=${BENCH_TIMEOUT:-3600} publish fullsize \
		run_python fullsize env -u http_proxy -u HTTP_PROXY "$devenv" exec 3 "$cache/engines-python/bin/python"
	;;
memory) publish memory run_go 'test integration' ./cmd/compactor -run '^TestBenchMemory$' ;;
day) publish day run_python day ;;
cores) publish cores run_python cores ;;
workers) publish workers run_go 'test integration spark' ./internal/testing/interop -run '^TestBenchWorkers$' ;;
claim) publish claim claim ;;
"") usage ;;
*)
	echo "unknown benchmark: $1" >&2
	usage >&2
	exit 2
	;;
esac
