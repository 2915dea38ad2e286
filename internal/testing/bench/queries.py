"""Measures what queries cost under different kinds of maintenance. Run it with `make bench NAME=queries`.

docs/internals/benchmarks.md describes the method and the settings.
"""
import collections
import contextlib
import decimal
import itertools
import math
import os
import signal
import subprocess

import pyarrow.compute
from pyiceberg.table import StaticTable

import arrivals
import harness
import s3
import spark
import workloads
from console import print_header, print_row, select
from harness import expect

VARIANTS = {
    "none": "No maintenance",
    "spark": "Spark",
    "binpack": "`--strategy binpack`",
    "compactor": "compactor",
    "quiet": "compactor, two days later",
    "fresh": "Fresh table",
}
COMMANDS = {"compactor": ["run"], "binpack": ["compact", "--strategy", "binpack"]}
QUIET_HOURS = 48
CPU_LIMIT = 10  # Seconds for a query in DuckDB, which can take minutes to apply equality deletes.
READERS = {
    "DuckDB": [os.environ["BENCH_DUCKDB_PYTHON"], "-B", harness.HERE / "read_orders.py"],
    "Java": ["java", "-XX:+UseSerialGC", "-Dslf4j.internal.verbosity=ERROR", "-cp", os.environ["BENCH_JAVA_JARS"], harness.HERE / "ReadOrders.java"],
}
TITLES = [f"{engine} {query}" for query in ("scan", "lookup") for engine in READERS]
SCAN_SINCE = "1993-01-01"
LOOKUPS = 5
WARM_UPS = 5
REPEATS = 3
REPEAT_LIMIT = 2  # A measurement that takes more CPU seconds is not repeated.

Cost = collections.namedtuple("Cost", "milliseconds mebibytes requests")
STOPPED = Cost(1000 * CPU_LIMIT, None, None)

# The CPU time of a scan, relative to that of a fresh table. If the scan was stopped, the value is a lower bound.
Ratio = collections.namedtuple("Ratio", "stopped value")

# A version of a table, with its latest batch and the rows that maintenance has written so far.
State = collections.namedtuple("State", "metadata batch files data_rows delete_rows")

# final has the last State of each variant. before and after have a State for each run of compactor.
History = collections.namedtuple("History", "final before after")


class Reader:
    """A query engine that stays warm between queries, but caches no files.

    It reads lines of `ADDRESS METADATA_FILE FILTER VALUE`. FILTER is `since` for the orders from a date on, or a column
    that must equal the value. For each line, it prints the number of matching orders, their total price and its CPU
    seconds. DuckDB dies of SIGPROF if it reaches the CPU limit. The ADDRESS of the local disk is `local`.
    """

    def __init__(self, engine, cpu_limit=CPU_LIMIT):
        self.engine = engine
        self.command = [*READERS[engine], str(cpu_limit)]
        self.start()

    def start(self):
        env = s3.client_env("") | {"PATH": os.environ["PATH"]}
        self.process = subprocess.Popen(self.command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, env=env)

    def run(self, address, metadata, query, result):
        """Runs a query and checks its result. Returns its CPU seconds, or None if it was stopped."""
        print(address, metadata, query, file=self.process.stdin, flush=True)
        response = self.process.stdout.readline()
        if not response:
            expect("exit status of the reader", self.process.wait(), -signal.SIGPROF)
            self.start()
            return None

        count, total, seconds = response.split()
        expect(f"result of {self.engine} for {query} in {metadata}", (int(count), decimal.Decimal(total)), result)
        return float(seconds)

    def measure(self, proxy, metadata, expected):
        """Runs and checks the queries that are the keys of expected. Returns their mean Cost, or STOPPED."""
        before = proxy.counters()
        cpu = 0
        for query, result in expected.items():
            seconds = self.run(proxy.url.removeprefix("http://"), metadata, query, result)
            if seconds is None:
                return STOPPED
            cpu += seconds

        after = proxy.counters()
        totals = 1000 * cpu, (after["bytes"] - before["bytes"]) / 2**20, after["requests"] - before["requests"]
        return Cost(*(total / len(expected) for total in totals))


class Queries:
    """Measures the queries of a workload, and checks them against results that it computes from the source data."""

    def __init__(self, workload, db, proxy):
        self.proxy = proxy
        totals = "count(*), sum(o_totalprice)"
        self.scans = {batch: db.sql(f"SELECT {totals} FROM rows_after({batch}) WHERE o_orderdate >= '{SCAN_SINCE}'").fetchall()[0]
                      for batch in range(1, workload.batches + 1)}

        # The lookups are spread evenly over the orders.
        column = workload.lookup_column
        ((step,),) = db.sql(f"SELECT max(n) // {LOOKUPS} FROM changes").fetchall()
        groups = db.sql(f"SELECT {column}, {totals} FROM rows_after({workload.batches}) GROUP BY ALL HAVING bool_or(n % {step} = {step // 2})")
        self.lookups = {f"{column} {value}": (count, total) for value, count, total in groups.fetchall()}

    def compare(self, reader, query, states, repeats=REPEATS):
        """Returns the best Cost of each state. The states take turns, so that changes in the machine's speed affect them alike."""
        best = {}
        for _, state in itertools.product(range(repeats), dict.fromkeys(states)):
            expected = {f"since {SCAN_SINCE}": self.scans[state.batch]} if query == "scan" else self.lookups
            if state not in best or best[state].milliseconds * len(expected) < 1000 * REPEAT_LIMIT:
                cost = reader.measure(self.proxy, state.metadata, expected)
                best[state] = min(cost, best.get(state, cost))
        return best

    def ratio(self, costs, state, fresh):
        """The fresh table has the final rows, so its cost is scaled to the row count of the state."""
        size = self.scans[state.batch][0] / self.scans[fresh.batch][0]
        return Ratio(costs[state] is STOPPED, costs[state].milliseconds / (size * costs[fresh].milliseconds))

    def scan_ratios(self, reader, states, fresh, repeats):
        """Yields the Ratio of each state, newest first, but ends at the first scan that is stopped."""
        for state in dict.fromkeys(reversed(states)):
            ratio = self.ratio(self.compare(reader, "scan", [state, fresh], repeats), state, fresh)
            yield ratio
            if ratio.stopped:
                return

    def pyiceberg_reads(self, source, state):
        """Reports whether PyIceberg supports the state. A wrong result is a failure."""
        table = StaticTable.from_metadata(state.metadata, source.io.properties)
        try:
            prices = table.scan(f"o_orderdate >= '{SCAN_SINCE}'", ("o_totalprice",)).to_arrow()["o_totalprice"]
        except (ValueError, NotImplementedError) as error:
            if "equality deletes" in str(error):
                return False
            raise
        expect(f"result of PyIceberg in {state.metadata}", (len(prices), pyarrow.compute.sum(prices).as_py()), self.scans[state.batch])
        return True


def describe(source, name, batch):
    """Returns the current State of a table."""
    metadata = source.metadata(name)
    summaries = [snapshot["summary"] for snapshot in sorted(metadata["snapshots"], key=lambda s: s["sequence-number"])]
    expect("expired snapshots", metadata["last-sequence-number"] - len(summaries), 0)
    maintenance = [summary for summary in summaries if summary["operation"] == "replace" or "compactor.delete-conversion" in summary]

    def added(kind):
        return sum(int(summary.get(f"added-{kind}", 0)) for summary in maintenance)

    files = "{total-data-files} + {total-delete-files}".format_map(summaries[-1])
    return State(source.metadata_file(name), batch, files, added("records"), added("position-deletes") + added("equality-deletes"))


def write_baselines(source, workload, db):
    """Writes the tables that do not depend on compactor, and can therefore be cached."""
    with s3.minio(source) as address:
        writer = workloads.Writer(workload, source, address)
        writer.stage(db)
        writer.load("fresh", "final")
        if names := [name for name in workload.rivals if name not in COMMANDS]:
            for _ in writer.feed(names):
                if "spark" in names:
                    spark.session().sql("CALL bench.system.rewrite_data_files(table => 'db.spark')")


def write_with_compactor(source, workload, address):
    """Writes the other tables on a virtual clock, and returns the History."""
    names = [name for name in ("compactor", *workload.rivals) if name in COMMANDS]

    def wait(hours):
        for name in names if hours else ():
            arrivals.backdate(source, name, lambda at: at - hours * 3_600_000)
            with contextlib.suppress(FileNotFoundError):  # The hint follows the real clock.
                source.io.delete(source.metadata(name)["location"] + "/_compactor/hint.json")

    def run():
        for name in names:
            harness.Row(env=s3.client_env(f"http://{address}")).compactor(source, *COMMANDS[name], f"db.{name}")

    before, after = [], []
    with contextlib.closing(workloads.Writer(workload, source, address).feed(names)) as batches:
        for batch in batches:
            hours = (0, *workload.runs) if batch > workload.backlog else (0,)
            for previous, hour in itertools.pairwise(hours):
                wait(hour - previous)
                before.append(describe(source, "compactor", batch))
                run()
                after.append(describe(source, "compactor", batch))
            if batch < workload.batches:
                wait(workload.period - hours[-1])

    final = {name: describe(source, name, workload.batches) for name in (*workload.rivals, "compactor")}
    if workload.runs[-1] < QUIET_HOURS:
        wait(QUIET_HOURS)
        run()
        final["quiet"] = describe(source, "compactor", workload.batches)
    final["fresh"] = describe(source, "fresh", workload.batches)
    return History(final, before, after)


def format_cost(cost):
    return f"over {CPU_LIMIT} s" if cost is STOPPED else f"{cost.milliseconds:,.0f} / {cost.mebibytes:.1f} / {cost.requests:,.0f}"


def format_ratio(ratio):
    return f"over {math.floor(ratio.value)}" if ratio.stopped else f"{ratio.value:.1f}"


def format_amplification(source, state):
    ingested = int(source.metadata("batches")["snapshots"][0]["summary"]["total-records"])
    rows = state.data_rows + state.delete_rows
    return (f"{rows / ingested:.1f}" if rows else "0") + (f" ({state.delete_rows / ingested:.1f})" if state.delete_rows else "")


def report_final(source, workload, final, queries, readers):
    """Prints a row for each variant."""
    costs = {}
    for query, reader in itertools.product(("scan", "lookup"), readers):
        queries.compare(reader, query, [final["fresh"]], WARM_UPS if query == "scan" else 1)
        costs[query, reader.engine] = queries.compare(reader, query, final.values())

    for variant, state in final.items():
        print_row(workload.title, VARIANTS[variant], format_amplification(source, state), state.files, *(format_cost(column[state]) for column in costs.values()))


def summarize_runs(source, workload, history, queries, readers):
    """Returns a row of results for the states around the runs of compactor."""
    cells = [workload.title, format_amplification(source, history.after[-1])]
    for (states, repeats), reader in itertools.product([(history.after, REPEATS), (history.before, 1)], readers):
        ratios = sorted(queries.scan_ratios(reader, states, history.final["fresh"], repeats))
        median, worst = ratios[len(ratios) // 2], ratios[-1]
        cells.append(format_ratio(worst) + ("" if worst.stopped else f" ({format_ratio(median)})"))

    if workload.statement != workloads.UPSERT:
        return [*cells, ""]
    return [*cells, f"{sum(queries.pyiceberg_reads(source, state) for state in history.after)} of {len(history.after)}"]


def main():
    jobs = select("BENCH_JOBS", workloads.WORKLOADS)
    readers = [Reader(engine) for engine in READERS]
    summaries = []

    print("After the last batch. Each query shows CPU ms / MiB / requests.")
    print_header("Workload", "Maintenance", "WA (deletes)", "Data + delete files", *TITLES)
    for job in jobs:
        workload = workloads.WORKLOADS[job]
        db = workload.rows()
        source = harness.Input(f"queries-{job}-{workloads.SIZE}", write_baselines, workload, db)
        if harness.PREPARE_ONLY:
            continue

        with db, s3.minio(source) as address, s3.Proxy(address, "-latency", "0s") as proxy:
            history = write_with_compactor(source, workload, address)
            queries = Queries(workload, db, proxy)
            report_final(source, workload, history.final, queries, readers)
            if len(history.after) > 1:
                summaries.append(summarize_runs(source, workload, history, queries, readers))

    print("\nAround each run of compactor. Each scan shows the worst (median) CPU time relative to a fresh table.")
    print_header("Workload", "WA (deletes)", *(f"{engine} {when}" for when in ("after", "before") for engine in READERS), "PyIceberg reads after")
    for summary in summaries:
        print_row(*summary)


if __name__ == "__main__":
    main()
