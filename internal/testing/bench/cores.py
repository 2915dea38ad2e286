"""Measures how many cores one file group keeps busy, against an earlier release. Run it with `make bench NAME=cores`."""
import os

import tables
import tools
import tpch
from console import print_header, print_row, select

JOBS = tpch.GENERATED_JOBS | {
    "logs-sort": tpch.Job("JSON logs, sorted", "logs", "service"),
    "narrow": tpch.Job("Three numbers", "narrow"),
    "duckdb": tpch.Job("DuckDB's files", "duckdb"),
    "duckdb-text": tpch.Job("DuckDB's files of text", "duckdb-text"),
}
DEFAULT_JOBS = "pyiceberg,sort,logs,logs-sort,narrow,narrow-sort,text,duckdb,duckdb-text"
SIMULATED_CORES = 16


def compare(job, table):
    """Prints a row for each binary. They take turns, so that a slow period of the machine affects both."""
    runs = {"baseline": [], "compactor": []}
    for _ in range(tpch.RUNS):
        for binary, results in runs.items():
            results.append(tools.run(binary, table, job.sort_column))

    baseline = tpch.median(runs["baseline"])
    for binary, results in runs.items():
        result = tpch.median(results)
        # The estimate needs its own run, because the additional threads and the sampling cost time and memory.
        simulated = tools.run(binary, table, job.sort_column, SIMULATED_CORES)
        print_row(job.title, f"{table.size / 1e6:.0f}", binary, f"{result.wall:.2f}", f"{result.cpu:.2f}",
                  f"{result.cpu / result.wall:.2f}", f"{simulated.cpu / simulated.wall:.1f}", f"{result.memory / 1e6:.0f}", f"{result.size / 1e6:.1f}",
                  f"{result.wall / baseline.wall:.2f}", f"{result.cpu / baseline.cpu:.2f}", f"{result.size / baseline.size:.3f}")


def main():
    jobs = [JOBS[name] for name in select("TPCH_JOBS", JOBS, DEFAULT_JOBS)]
    inputs = {job.table: tables.Input(job.table) for job in jobs}
    if tpch.RUNS == 0:
        return

    print(f"Scale factor: {tables.SCALE:g}. Cores: {len(os.sched_getaffinity(0))}. Runs: {tpch.RUNS}.")
    print_header("Job", "Input MB", "Binary", "Wall s", "CPU s", "Busy cores", f"Busy cores of {SIMULATED_CORES} (estimate)",
                 "Peak memory MB", "Output MB", "Wall / baseline", "CPU / baseline", "Output / baseline")
    for job in jobs:
        compare(job, inputs[job.table])


if __name__ == "__main__":
    main()
