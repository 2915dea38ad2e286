"""Defines the suite's compaction jobs, on TPC-H, other generated data and real data."""
import dataclasses

import harness
import real
import tables
import tools
from results import BINARIES, RUNS, Result, Usage, take_turns


@dataclasses.dataclass
class Job:
    title: str
    table: str
    sort_column: str | None = None
    # The tools that cannot do this job.
    unsupported: tuple[str, ...] = ()


GENERATED_JOBS = {
    "pyiceberg": Job("PyIceberg's TPC-H", "pyiceberg"),
    "spark": Job("Java's TPC-H", "spark"),
    "duckdb": Job("DuckDB's TPC-H", "duckdb-inserts"),
    "snappy": Job("PyIceberg's TPC-H, in Snappy", "snappy"),
    "tiny": Job("Tiny files", "tiny"),
    "hour": Job("One hour's files", "hour"),
    "partitions": Job("100 partitions of 6 files", "partitions"),
    "deletes": Job("2% deleted", "spark-deletes"),
    "partitioned": Job("7 partitions, 2% deleted", "partitioned"),
    "updated": Job("20% updated by DuckDB", "duckdb-updates"),
    "upserts": Job("Upserts", "upserts", unsupported=("Zamboni",)),
    "wide": Job("300 columns", "wide"),
    "nested": Job("Nested lists", "nested"),
    "logs": Job("JSON logs", "logs"),
    "text": Job("Text", "text"),
    "embeddings": Job("Embeddings", "embeddings"),
    "sort": Job("PyIceberg's TPC-H, sorted", "pyiceberg", "l_shipdate"),
    "narrow-sort": Job("Three numbers, sorted", "narrow", "sensor"),
}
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
JOBS = GENERATED_JOBS | REAL_JOBS

PEERS = ("DuckDB", "Spark", "iceberg-go", "Zamboni", tools.MERGER)
SCALES = {"small": 0.1, "large": 1}


def measure(name: str, size: str, selected: list[str]) -> list[Result]:
    """Runs a job with those of the selected tools that apply to it. Real data has only the size "large"."""
    job = JOBS[name]
    is_real = job.table in real.DATA_SETS
    if is_real and size == "small":
        return []
    table = tables.Input(job.table, SCALES[size])
    if harness.PREPARE_ONLY:
        return []

    # On a small input, the time of Spark and Zamboni is mostly a fixed cost.
    peers = ("iceberg-go", "Spark") if is_real else PEERS if size == "large" else ("DuckDB", "iceberg-go", tools.MERGER)
    description = f"{table.size / 1e6:.0f} MB in {len(table.files):,} files"
    results = [Result(name, size, tool, description) for tool in (*BINARIES, *peers) if tool in selected]
    for result in results:
        if result.tool in job.unsupported or (result.tool == "iceberg-go" and job.sort_column):
            result.failure = "unsupported"

    def run(tool: str, turn: int) -> Usage:
        used = tools.run(tool, table, job.sort_column, checks_rows=turn == 0)
        return Usage(used.cpu, used.wall, used.memory, table.size, used.size)

    # Only the times on which a target depends are worth repeating.
    single = [result for result in results if is_real or result.tool not in (*BINARIES, "DuckDB")]
    take_turns([result for result in results if result not in single], run, RUNS)
    take_turns(single, run, 1)
    return results
