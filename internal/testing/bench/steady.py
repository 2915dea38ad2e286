"""Feeds the same arrivals to compactor and to Spark's procedures. Run it with `make bench NAME=steady`."""
import collections
import contextlib
import itertools
import os
import subprocess
import sys

import pyarrow
import pyarrow.fs

import arrivals
import chart
import harness
import s3
import spark
from console import print_header, print_row
from harness import expect

# About 1/200 of the target file size arrives per run, so the default five days of history last 40 runs,
# and the seven days of the trash another 56.
TARGET_SIZE, ROWS_PER_FILE, RUNS, RUNS_PER_DAY = 64 << 20, 8000, 60, 8
GRACE_RUNS = 7 * RUNS_PER_DAY
SCHEMA = pyarrow.schema({"part": pyarrow.int32(), "id": pyarrow.int64(), "amount": pyarrow.float64(), "name": pyarrow.string()})

# Without prefix_listing, Spark would need Hadoop's S3 connector.
PROCEDURES = ("rewrite_data_files(table => 'db.spark')", "rewrite_manifests(table => 'db.spark')", "expire_snapshots(table => 'db.spark')",
              "remove_orphan_files(table => 'db.spark', prefix_listing => true)")
Sample = collections.namedtuple("Sample", "written requests cpu stored query")
TITLES = Sample("Written MiB", "Requests", "CPU seconds", "Stored MiB", "DuckDB query ms")
CUMULATIVE = Sample(True, True, True, False, False)


def run_compactor(source, name, proxy):
    row = harness.Row(env=s3.client_env(proxy.url))
    row.compactor(source, "run", f"db.{name}")
    return row.cpu


def run_spark(source, name, proxy):
    before = spark.cpu_seconds()
    for procedure in PROCEDURES:
        spark.session().sql(f"CALL bench.system.{procedure}").collect()
    return spark.cpu_seconds() - before


def query(source, name, address, expected_rows):
    command = [os.environ["BENCH_DUCKDB_PYTHON"], harness.HERE / "query.py", address, source.metadata_file(name)]
    count, total, seconds = subprocess.check_output(command, env=s3.client_env(f"http://{address}"), text=True).split()
    expect("row count and ID sum", (int(count), int(total)), (expected_rows, expected_rows * (expected_rows - 1) // 2))
    return 1000 * float(seconds)


def simulate(source, name, maintain, proxy, runs, properties=()):
    """Yields a Sample for each run. A query is timed only in every third, and is otherwise None."""
    catalog = source.open_catalog(**source.io.properties)
    # Without a codec, Spark would write gzip and compactor zstd.
    properties = {"write.parquet.compression-codec": "zstd", "write.target-file-size-bytes": TARGET_SIZE, **dict(properties)}
    catalog.create_table(f"db.{name}", SCHEMA, location=f"s3://{s3.BUCKET}/{name}", properties=properties)
    bucket = source.io.fs_by_scheme("s3", None)

    def sizes():
        return {file.path: file.size for file in bucket.get_file_info(pyarrow.fs.FileSelector(f"{s3.BUCKET}/{name}", recursive=True)) if file.is_file}

    trashed = {}  # paths, by run
    next_id = 0
    for run in range(1, runs + 1):
        print(f"{name}: run {run} of {runs}", file=sys.stderr)
        next_id = arrivals.append(catalog.load_table(f"db.{name}"), next_id, ROWS_PER_FILE)
        if run % RUNS_PER_DAY == 0:  # An object cannot be backdated, so the daily search for orphans is made due this way.
            with contextlib.suppress(FileNotFoundError):
                bucket.delete_file(f"{s3.BUCKET}/{name}/_compactor/hint.json")

        before, requests = sizes(), proxy.counters()["requests"]
        cpu = maintain(source, name, proxy)
        after, requests = sizes(), proxy.counters()["requests"] - requests
        trashed[run] = {path for path in after.keys() - before if path.endswith(".trashed")}
        written = sum(after[path] for path in after.keys() - before - trashed[run])
        for path in trashed.pop(run + 1 - GRACE_RUNS, ()):  # The grace period is a part of the path.
            bucket.move(path, path.replace("_168h0m0s/", "_1ns/"))
        milliseconds = query(source, name, proxy.url.removeprefix("http://"), next_id) if run % 3 == runs % 3 else None
        yield Sample(written / 2**20, requests, cpu, sum(after.values()) / 2**20, milliseconds)
        arrivals.backdate(source, name, lambda at: at - 86_400_000 // RUNS_PER_DAY)


def series(samples):
    """Returns a Sample of lists of (run, value)."""
    columns = (itertools.accumulate(values) if cumulative else values for values, cumulative in zip(zip(*samples), CUMULATIVE))
    return Sample(*([(run, value) for run, value in enumerate(column, 1) if value is not None] for column in columns))


def plot(results):
    figure = chart.new(9, 5)
    *panels, legend = figure.subplots(2, 3).flat
    for i, panel in enumerate(panels):
        for (tool, result), color in zip(results.items(), (chart.BLUE, chart.ORANGE)):
            panel.plot(*zip(*result[i]), label=tool, color=color)
        panel.set(title=TITLES[i] + ", cumulative" * CUMULATIVE[i], xlabel="Run", xlim=0, ylim=0)
    legend.legend(*panels[0].get_legend_handles_labels(), loc="center", frameon=False, title="Lower is better")
    legend.axis("off")
    chart.save(figure, "steady")


def print_table(results):
    print_header("Tool", *(f"{title}, {'total' if cumulative else 'mean'}" for title, cumulative in zip(TITLES, CUMULATIVE)))
    for tool, result in results.items():
        values = (points[-1][1] if cumulative else sum(value for _, value in points) / len(points) for points, cumulative in zip(result, CUMULATIVE))
        print_row(tool, *(f"{value:,.0f}" for value in values))


def main():
    source = harness.Input("steady", lambda source: None)
    arrivals.enable_all_steps(source)
    runs = harness.sizes(RUNS)[0]
    with s3.minio(source) as address, s3.Proxy(address, "-latency", "0s") as proxy:
        # The trash has its full cost only once it is purged too, so these two continue for longer.
        default = list(simulate(source, "compactor", run_compactor, proxy, 2 * runs))
        direct = list(simulate(source, "direct", run_compactor, proxy, 2 * runs, {"compactor.expire.use-trash": "false"}))
        last = 3 * RUNS_PER_DAY
        print_table({"Last three days, with the trash": series(default[-last:]), "Last three days, without it": series(direct[-last:])})

        spark.connect("bench", s3.java_catalog(source, proxy.url))
        results = {"compactor": series(default[:runs]), "Spark": series(simulate(source, "spark", run_spark, proxy, runs))}

    print_table(results)
    plot(results)


if __name__ == "__main__":
    main()
