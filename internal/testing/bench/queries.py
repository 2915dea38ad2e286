"""Measures what queries cost under different kinds of maintenance. Run it with `make bench NAME=queries`.

docs/performance.md describes the method and the settings.
"""
import collections
import decimal
import itertools
import math
import os
import signal
import subprocess

import arrivals
import chart
import harness
import s3
import spark
import workloads
from console import print_header, print_row, select
from harness import expect

VARIANTS = {
    "none": ("No maintenance", chart.GRAY),
    "spark": ("Spark", chart.ORANGE),
    "compactor": ("compactor", chart.LIGHT_BLUE),
    "quiet": ("compactor, a day later", chart.BLUE),
    "fresh": ("Fresh rewrite", chart.GREEN),
}
CPU_LIMIT = 10  # Seconds for a query in DuckDB, which can take minutes to apply equality deletes.
READERS = {
    "DuckDB": [os.environ["BENCH_DUCKDB_PYTHON"], "-B", harness.HERE / "read_orders.py", str(CPU_LIMIT)],
    "Java": ["java", "-XX:+UseSerialGC", "-Dslf4j.internal.verbosity=ERROR", "-cp", os.environ["BENCH_JAVA_JARS"], harness.HERE / "ReadOrders.java"],
}
TITLES = [f"{engine} {query}" for query in ("scan", "lookup") for engine in READERS]
LOOKUPS = 5
REPEATS = 5
REPEAT_LIMIT = 2  # A measurement that takes more CPU seconds runs only twice.

Cost = collections.namedtuple("Cost", "milliseconds mebibytes requests")
STOPPED = Cost(1000 * CPU_LIMIT, None, None)

# costs holds a Cost for each of TITLES.
Table = collections.namedtuple("Table", "metadata amplification files costs")


class Reader:
    """A query engine that stays warm between queries, but caches no files.

    It reads lines of `ADDRESS METADATA_FILE QUERY`, where QUERY is `scan` or an order key. For each line, it prints the
    number of matching orders, their total price and its CPU seconds. It dies of SIGPROF if it reaches a CPU limit.
    """

    def __init__(self, engine):
        self.engine = engine
        self.start()

    def start(self):
        env = s3.client_env("") | {"PATH": os.environ["PATH"]}
        self.process = subprocess.Popen(READERS[self.engine], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, env=env)

    def measure(self, proxy, metadata, expected):
        """Runs and checks the queries that are the keys of expected. Returns their mean Cost, or STOPPED."""
        before = proxy.counters()
        cpu = 0
        for query, result in expected.items():
            print(proxy.url.removeprefix("http://"), metadata, query, file=self.process.stdin, flush=True)
            response = self.process.stdout.readline()
            if not response:
                expect("exit status of the reader", self.process.wait(), -signal.SIGPROF)
                self.start()
                return STOPPED

            count, total, seconds = response.split()
            expect(f"result of {self.engine} for {query} in {metadata}", (int(count), decimal.Decimal(total)), result)
            cpu += float(seconds)

        after = proxy.counters()
        totals = 1000 * cpu, (after["bytes"] - before["bytes"]) / 2**20, after["requests"] - before["requests"]
        return Cost(*(total / len(expected) for total in totals))


def expected_results(db):
    """Computes the results from the source data. The lookups are spread evenly over the keys."""
    (scan,) = db.sql("SELECT count(*), sum(o_totalprice) FROM final WHERE o_orderdate >= '1993-01-01'").fetchall()
    ((step,),) = db.sql(f"SELECT count(*) // {LOOKUPS} FROM final").fetchall()
    orders = db.sql(f"SELECT o_orderkey, o_totalprice FROM final WHERE n % {step} = {step // 2}").fetchall()
    return {"scan": {"scan": scan}, "lookup": {key: (1, price) for key, price in orders}}


def describe(source, name):
    """Returns the current state of a table."""
    summaries = [snapshot["summary"] for snapshot in sorted(source.metadata(name)["snapshots"], key=lambda s: s["sequence-number"])]
    rewritten = sum(int(summary.get("added-records", 0)) for summary in summaries if summary["operation"] == "replace")
    ingested = int(source.metadata("batches")["snapshots"][0]["summary"]["total-records"])
    return Table(source.metadata_file(name), rewritten / ingested, "{total-data-files} + {total-delete-files}".format_map(summaries[-1]), {})


def write_baselines(source, workload, db):
    """Writes the tables that do not depend on compactor, and can therefore be cached."""
    with s3.minio(source) as address:
        writer = workloads.Writer(workload, source, address)
        writer.stage(db)
        writer.load("fresh", "final")
        writer.feed(["none", "spark"], lambda: spark.session().sql("CALL bench.system.rewrite_data_files(table => 'db.spark')"))


def write_with_compactor(source, workload, address):
    def run():
        harness.Row(env=s3.client_env(f"http://{address}")).compactor(source, "run", "db.compactor")

    workloads.Writer(workload, source, address).feed(["compactor"], run)
    active = describe(source, "compactor")
    arrivals.backdate(source, "compactor", lambda at: at - 86_400_000)
    run()
    return {"compactor": active, "quiet": describe(source, "compactor")}


def run_workload(name, variants, readers):
    """Returns a Table for each variant."""
    workload = workloads.WORKLOADS[name]
    with workload.rows() as db:
        source = harness.Input(f"queries-{name}-{workloads.SIZE}", write_baselines, workload, db)
        queries = expected_results(db)

    with s3.minio(source) as address, s3.Proxy(address, "-latency", "0s") as proxy:
        ours = write_with_compactor(source, workload, address) if {"compactor", "quiet"} & set(variants) else {}
        tables = {variant: ours.get(variant) or describe(source, variant) for variant in variants}

        # The tables take turns, so that warm-up and changes in the machine's speed affect them alike.
        for repeat, engine, query, table in itertools.product(range(REPEATS), readers, queries, tables.values()):
            title = f"{engine} {query}"
            best = table.costs.get(title)
            is_slow = best is STOPPED or repeat >= 2 and best.milliseconds * len(queries[query]) > 1000 * REPEAT_LIMIT
            if not is_slow:
                cost = readers[engine].measure(proxy, table.metadata, queries[query])
                table.costs[title] = min(cost, best or cost)
    return tables


def format_time(cost):
    return f"over {CPU_LIMIT} s" if cost is STOPPED else f"{cost.milliseconds:,.0f}"


def format_cost(cost):
    return format_time(cost) + ("" if cost is STOPPED else f" / {cost.mebibytes:.1f} / {cost.requests:,.0f}")


def plot(results):
    figure = chart.new(10, 0.6 + 1.5 * len(results))
    figure.supxlabel("Lower is better. Each panel has its own scale, and hatched bars are cut off.", fontsize=9)
    grid = figure.subplots(len(results), len(TITLES) + 1, sharey="row", squeeze=False)
    for panel, title in zip(grid[0], [f"{title}\nCPU ms" for title in TITLES] + ["Write\namplification"]):
        panel.set_title(title, loc="left", fontsize=10)

    for panels, (workload, tables) in zip(grid, results.items()):
        names, colors = zip(*(VARIANTS[variant] for variant in tables))
        columns = [[(table.costs[title].milliseconds, format_time(table.costs[title])) for table in tables.values()] for title in TITLES]
        columns.append([(table.amplification, f"{table.amplification:.1f}") for table in tables.values()])
        for panel, column in zip(panels, columns):
            values, labels = zip(*column)
            end = min(max(values), 20 * min(values) or math.inf) or 1
            bars = panel.barh(names, [min(value, end) for value in values], color=colors, edgecolor="white", hatch=["//" * (value > end) for value in values])
            panel.bar_label(bars, labels, padding=3, fontsize=9)
            panel.set(xlim=(0, 1.6 * end), xticks=[])
            panel.tick_params(left=False)
            panel.spines.bottom.set_visible(False)
        panels[0].invert_yaxis()
        panels[0].set_ylabel(workload, fontweight="bold")
    chart.save(figure, "queries")


def main():
    variants = select("BENCH_VARIANTS", VARIANTS)
    readers = {engine: Reader(engine) for engine in READERS}
    jobs = select("BENCH_JOBS", workloads.WORKLOADS)

    print("Each query shows CPU ms / MiB / requests.")
    print_header("Workload", "Maintenance", "WA", "Data + delete files", *TITLES)
    results = {}
    for job in jobs:
        workload = workloads.WORKLOADS[job].title
        results[workload] = run_workload(job, variants, readers)
        for variant, table in results[workload].items():
            costs = (format_cost(table.costs[title]) for title in TITLES)
            print_row(workload if variant == variants[0] else "", VARIANTS[variant][0], f"{table.amplification:.1f}", table.files, *costs)
    plot(results)


if __name__ == "__main__":
    main()
