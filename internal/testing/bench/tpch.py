"""Compares compactor with its peers on real data, TPC-H and other generated data. Run it with `make bench NAME=tpch`.

docs/internals/benchmarks.md describes the method and the settings.
"""
import dataclasses
import os
import statistics
import sys
import traceback

import real
import tables
import tools
from console import print_header, print_row, select


@dataclasses.dataclass
class Job:
    title: str
    table: str
    sort_column: str | None = None

    @property
    def is_real(self):
        return self.table in real.DATA_SETS


# These jobs compare only sizes. They are so small that their times mostly measure each tool's fixed costs.
REAL_JOBS = {
    "flights": Job("Flights", "flights"),
    "flights-sort": Job("Flights, sorted", "flights", "dest"),
    "cities": Job("Cities", "cities"),
    "cities-sort": Job("Cities, sorted", "cities", "name"),
    "genes": Job("Genes", "genes"),
    "genes-sort": Job("Genes, sorted", "genes", "hpo_id"),
    "batting": Job("Batting", "batting"),
    "batting-sort": Job("Batting, sorted", "batting", "yearID"),
}
GENERATED_JOBS = {
    "spark": Job("Spark's files", "spark"),
    "pyiceberg": Job("PyIceberg's files", "pyiceberg"),
    "tiny": Job("Tiny files", "tiny"),
    "deletes": Job("Spark's files, 2% deleted", "spark-deletes"),
    "sort": Job("PyIceberg's files, sorted", "pyiceberg", "l_shipdate"),
    "upserts": Job("Flink-style upserts", "upserts"),
    "nested": Job("Nested", "nested"),
    "logs": Job("JSON logs", "logs"),
    "narrow-sort": Job("Three numbers, sorted", "narrow", "sensor"),
    "text": Job("Text", "text"),
}
JOBS = REAL_JOBS | GENERATED_JOBS
SLOW_TOOLS = ("Spark", "iceberg-go", "Zamboni")
TOOLS = ("compactor", *tools.MERGERS, *SLOW_TOOLS)
RUNS = int(os.environ.get("TPCH_RUNS", 3))


def run_once(tool, table, sort_column):
    """Returns a Result, or a string that explains why there is none."""
    if tool == "iceberg-go" and sort_column:
        return "unsupported"

    try:
        return tools.run(tool, table, sort_column)
    except TimeoutError:
        return f"over {tools.TIME_LIMIT:g} s"
    except Exception as error:
        traceback.print_exc()
        return "wrong result" if isinstance(error, tools.WrongResult) else "failed"


def median(runs):
    """Returns the median of each measurement, or the first failure."""
    if failures := [run for run in runs if isinstance(run, str)]:
        return failures[0]
    fields = ("cpu", "wall", "memory", "size", "scan")
    return dataclasses.replace(runs[0], **{field: statistics.median(getattr(run, field) for run in runs) for field in fields})


def measure(job, table, selected):
    """Returns each tool's median. The tools take turns, so that a slow period of the machine affects all of them."""
    runs = {tool: [] for tool in selected}
    for turn in range(1 if job.is_real else RUNS):
        for tool in selected:
            if turn == 0 or tool not in SLOW_TOOLS:
                runs[tool].append(run_once(tool, table, job.sort_column))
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


def ratios(finished, field, tool, reference):
    """Returns a tool's measurements relative to those of another tool, for the jobs that both completed."""
    pairs = ((results[tool], results[reference]) for _, results in finished)
    return [getattr(a, field) / getattr(b, field) for a, b in pairs if isinstance(a, tools.Result) and isinstance(b, tools.Result)]


def print_sizes(data, finished, selected):
    """Prints the size of each tool's output relative to Spark's, and its mean over the jobs that the tool completed."""
    def mean(jobs, tool):
        sizes = ratios(jobs, "size", tool, "Spark")
        return f"{statistics.mean(sizes):.3f}" if sizes else ""

    for job, results in finished:
        print_row(data, job.title, *(r if isinstance(r, str) else mean([(job, results)], tool) for tool, r in results.items()))
    if finished:
        print_row(data, "Mean", *(mean(finished, tool) for tool in selected))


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

    on_real = [(job, results) for job, results in finished if job.is_real]
    on_generated = [(job, results) for job, results in finished if not job.is_real]
    print_header("Input and job", *selected, "CPU speedup", "Wall speedup", "Output size")
    for job, results in on_generated:
        print_summary(job, results)
    if "Spark" in selected:
        print_header("Data", "Input and job", *selected)
        print_sizes("real", on_real, selected)
        print_sizes("generated", on_generated, selected)
    if {"compactor", "baseline"} <= set(selected) and (cpu := ratios(on_generated, "cpu", "compactor", "baseline")):
        print(f"\nCPU time relative to the baseline, on generated data: {statistics.mean(cpu):.2f} on average, at most {max(cpu):.2f}.")

    if any(isinstance(results.get("compactor"), str) for _, results in finished):
        sys.exit("compactor did not complete every job")


if __name__ == "__main__":
    main()
