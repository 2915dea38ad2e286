"""Compares compactor with its peers on TPC-H data. Run it with `make bench NAME=tpch`.

docs/performance.md describes the method and the settings.
"""
import dataclasses
import functools
import os
import statistics
import sys
import traceback

import tables
import tools
from console import print_header, print_row, select


@dataclasses.dataclass
class Job:
    title: str
    table: str
    order: tuple = ()  # One column sorts; several columns cluster.
    flags: tuple = ()


JOBS = {
    "spark": Job("Spark's files", "spark"),
    "pyiceberg": Job("PyIceberg's files", "pyiceberg"),
    "tiny": Job("Tiny files", "tiny"),
    "deletes": Job("Spark's files, 2% deleted", "spark-deletes"),
    "sort": Job("PyIceberg's files, sorted", "pyiceberg", ("l_shipdate",)),
    "cluster": Job("PyIceberg's files, clustered", "pyiceberg", ("l_shipdate", "l_partkey")),
    "evolve": Job("PyIceberg's files, partitioned", "evolved", flags=("--rewrite-all",)),
    "verify": Job("PyIceberg's files, `--verify`", "pyiceberg", flags=("--verify",)),
    "upserts": Job("Flink-style upserts", "upserts"),
    "nested": Job("Nested", "nested"),
    "nested-deletes": Job("Nested, 2% deleted", "nested-deletes"),
    "nested-sort": Job("Nested, sorted", "nested", ("last_orderdate",)),
    "logs": Job("JSON logs", "logs"),
    "logs-sort": Job("JSON logs, sorted", "logs", ("service",)),
    "narrow": Job("Three numbers", "narrow"),
    "narrow-sort": Job("Three numbers, sorted", "narrow", ("sensor",)),
    "text": Job("Text", "text"),
    "duckdb": Job("DuckDB's files", "duckdb"),
    "duckdb-text": Job("DuckDB's files of text", "duckdb-text"),
}
SLOW_TOOLS = ("Spark", "iceberg-go", "Zamboni")
TOOLS = ("compactor", *tools.MERGERS, *SLOW_TOOLS)
RUNS = int(os.environ.get("TPCH_RUNS", 3))

# The price of storage and of a core, in dollars. Scheduled runs rewrite each row this many times.
GB_MONTH_PRICE, CPU_HOUR_PRICE, REWRITES_PER_ROW = 0.023, 0.04, 2.5


def run_once(tool, table, order, flags):
    """Returns a Result, or a string that explains why there is none."""
    if tool == "iceberg-go" and order:
        return "unsupported"
    if tool == "Zamboni" and len(order) > 1:  # Its command line has no flag for clustering.
        return "not run"

    try:
        return tools.run(tool, table, order, flags)
    except TimeoutError:
        return f"over {tools.TIME_LIMIT:g} s"
    except Exception as error:
        traceback.print_exc()
        return "wrong result" if isinstance(error, tools.WrongResult) else "failed"


run_cached = functools.cache(run_once)


def median(runs):
    """Returns the median of each measurement, or the first failure."""
    if failures := [run for run in runs if isinstance(run, str)]:
        return failures[0]
    fields = ("cpu", "wall", "memory", "size", "scan")
    return dataclasses.replace(runs[0], **{field: statistics.median(getattr(run, field) for run in runs) for field in fields})


def measure(job, table, selected):
    """Returns each tool's median. The tools take turns, so that a slow period of the machine affects all of them."""
    runs = {tool: [] for tool in selected}
    for _ in range(RUNS):
        for tool in selected:
            run = run_cached if tool in SLOW_TOOLS else run_once
            order = job.order[:1] if tool in tools.MERGERS else job.order
            runs[tool].append(run(tool, table, order, job.flags if tool in tools.BINARIES else ()))
    return {tool: median(results) for tool, results in runs.items()}


def print_details(tool, result):
    if isinstance(result, str):
        print_row("", tool, result, *[""] * 5)
        return
    print_row("", tool, f"{result.cpu:.2f}", f"{result.wall:.2f}",
              f"{result.memory / 1e6:.0f}", str(len(result.files)), f"{result.size / 1e6:.1f}", f"{result.scan:.2f}")


def print_summary(job, results):
    times = [r if isinstance(r, str) else f"{r.cpu:.1f} / {r.wall:.1f}" for r in results.values()]
    peers = {tool: r for tool, r in results.items() if isinstance(r, tools.Result) and tool != "baseline"}
    ours = peers.pop("compactor", None)
    if not ours or not peers:
        print_row(job.title, *times, "", "", "")
        return

    cpu = min(peer.cpu for peer in peers.values()) / ours.cpu
    wall = min(peer.wall for peer in peers.values()) / ours.wall
    growth = ours.size / min(peer.size for peer in peers.values()) - 1
    print_row(job.title, *times, f"{cpu:.2f}x", f"{wall:.2f}x", f"{growth:+.1%}")


def yearly_cost(result, reference):
    """Returns the dollars for rewriting and storing as many rows as take one TB in the reference."""
    scale = 1e12 / reference.size
    return scale * (result.size / 1e9 * GB_MONTH_PRICE * 12 + REWRITES_PER_ROW * result.cpu / 3600 * CPU_HOUR_PRICE)


def print_outputs(finished, selected):
    """Prints the size of each tool's output relative to Spark's, and its cost for a year."""
    print_header("Input and job", *selected)
    for job, results in finished:
        reference = results["Spark"]
        if isinstance(reference, tools.Result):
            print_row(job.title, *(r if isinstance(r, str) else f"{r.size / reference.size:.3f} / {yearly_cost(r, reference):.1f}" for r in results.values()))


def main():
    jobs = [JOBS[name] for name in select("TPCH_JOBS", JOBS)]
    selected = select("TPCH_TOOLS", (*TOOLS, "baseline"), ",".join(TOOLS))
    inputs = {job.table: tables.Input(job.table) for job in jobs}
    if RUNS == 0:
        return

    print(f"Scale factor: {tables.SCALE:g}. Cores: {len(os.sched_getaffinity(0))}. Runs: {RUNS}.")
    print_header("Job", "Tool", "CPU s", "Wall s", "Peak memory MB", "Files", "Size MB", "DuckDB scan s")
    finished = []
    for job in jobs:
        table = inputs[job.table]
        print_row(job.title, "(input)", "", "", "", str(len(table.files)), f"{table.size / 1e6:.1f}", "")
        results = measure(job, table, selected)
        for tool, result in results.items():
            print_details(tool, result)
        finished.append((job, results))

    print_header("Input and job", *selected, "CPU speedup", "Wall speedup", "Output size")
    for job, results in finished:
        print_summary(job, results)
    if "Spark" in selected:
        print_outputs(finished, selected)

    if any(isinstance(results.get("compactor"), str) for _, results in finished):
        sys.exit("compactor did not complete every job")


if __name__ == "__main__":
    main()
