"""Runs one tool on one input, checks the output and restores the input."""
import dataclasses
import json
import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

import pyarrow.compute
import pyarrow.parquet
from pyiceberg.transforms import IdentityTransform

import harness
import rest
import spark
import tables


# This tool merges the data files, and ignores the table's partitions and delete files.
MERGER = "Polars"

# These variables have the paths of compactor's binaries.
BINARIES = {"compactor": "BENCH_COMPACTOR", "baseline": "BENCH_BASELINE"}


@dataclasses.dataclass
class Result:
    """The measurements of a run, in seconds and bytes."""

    files: list
    cpu: float
    wall: float
    memory: int
    size: int = 0


def run(tool, table, sort_column, simulated_cores=None, checks_rows=True):
    """Returns a Result. With simulated_cores, which only BINARIES support, its wall time is an estimate for that many cores."""
    original = set(table.directory.rglob("*"))
    for file in table.files:
        Path(file).read_bytes()  # Every tool starts with the input in the page cache.

    try:
        with tempfile.TemporaryDirectory(dir=tables.ROOT) as scratch:
            if tool in BINARIES:
                result = run_compactor(tool, table, sort_column, simulated_cores, scratch)
            elif tool == "DuckDB":
                result = run_duckdb(table, sort_column, scratch)
            elif tool == "iceberg-go":
                result = run_iceberg_go(table, scratch)
            elif tool == "Zamboni":
                result = run_zamboni(table, sort_column, scratch)
            elif tool == "Spark":
                result = run_spark(table, sort_column, scratch)
            else:
                result = run_merger(table, sort_column, scratch)

            result.size = sum(map(os.path.getsize, result.files))
            if checks_rows and tool != MERGER:
                check(table, sort_column, result.files, sorts_whole_files=tool != "DuckDB")
            return result
    finally:
        for path in set(table.directory.rglob("*")) - original:
            if path.is_file():
                path.unlink()


def measure(command, directory):
    """Runs a command without the user's compactor settings. Returns a Result without files, and the command's output."""
    launcher = [sys.executable, harness.HERE / "measure.py", str(harness.TIME_LIMIT)]
    process = subprocess.run(launcher + command, capture_output=True, text=True, cwd=directory, env=harness.environment(directory))
    if process.returncode != 0:
        raise RuntimeError(process.stderr)

    usage = json.loads(process.stdout)
    if "timeout" in usage:
        raise TimeoutError
    return Result([], usage["cpu"], usage["wall"], usage["memory"]), usage["output"]


def run_compactor(tool, table, sort_column, simulated_cores, scratch):
    catalog = shutil.copy(table.catalog, scratch)
    binary = os.path.abspath(os.environ[BINARIES[tool]])
    flags = ["--sort-order", sort_column] if sort_column else []
    command = [binary, "compact", "--catalog-uri", f"sqlite:///{catalog}", "--output", "json", *flags, "db.t"]
    if simulated_cores:
        result, times = measure([sys.executable, harness.HERE / "simulate.py", str(simulated_cores), *command], scratch)
        result.cpu, result.wall = map(float, times.split())
    else:
        result, _ = measure(command, scratch)
    result.files = tables.data_files(tables.metadata_file(catalog))
    return result


def run_duckdb(table, sort_column, scratch):
    catalog = shutil.copy(table.catalog, scratch)
    if sort_column:  # DuckDB sorts only by the table's order.
        tables.open_catalog(catalog).load_table("db.t").update_sort_order().asc(sort_column, IdentityTransform()).commit()
    with rest.serve(catalog) as uri:
        result, times = measure(rest.duckdb_command(uri, rest.DUCKDB_COMPACTION), scratch)
    result.cpu, result.wall = map(float, times.split())
    result.files = tables.data_files(tables.metadata_file(catalog))
    return result


def run_iceberg_go(table, scratch):
    catalog = shutil.copy(table.catalog, scratch)
    result, _ = measure(["iceberggo", "compact", catalog], scratch)
    result.files = tables.data_files(tables.metadata_file(catalog))
    return result


def run_zamboni(table, sort_column, scratch):
    # Zamboni opens the catalog named "local" in the file catalog.db of a warehouse.
    catalog = shutil.copy(table.catalog, f"{scratch}/catalog.db")
    rest.rename_catalog(catalog, "local")
    command = [sys.executable, Path(sys.executable).with_name("zamboni"), "compact", "db.t", "--local-warehouse", scratch, "--yes"]
    result, _ = measure(command + ([f"--sort-by={sort_column}"] if sort_column else []), scratch)
    rest.rename_catalog(catalog, "bench")
    result.files = tables.data_files(tables.metadata_file(catalog))
    return result


def run_spark(table, sort_column, scratch):
    metadata, cpu, wall, memory = spark.rewrite(table.metadata, table.files[:10], sort_column, scratch, harness.TIME_LIMIT)
    return Result(tables.data_files(metadata), cpu, wall, memory)


def run_merger(table, sort_column, scratch):
    file_list, output = Path(scratch, "files"), f"{scratch}/output.parquet"
    file_list.write_text("\n".join(table.files))
    order = [sort_column] if sort_column else []
    result, times = measure([sys.executable, harness.HERE / "merge.py", file_list, output, table.codec, *order], scratch)
    result.cpu, result.wall = map(float, times.split())
    result.files = [output]
    return result


def check(table, sort_column, files, sorts_whole_files):
    """Each thread of DuckDB writes its own sorted rows to the same file, so only single row groups are in order."""
    if remaining := set(files) & set(table.files):
        raise harness.WrongResult(f"{len(remaining)} input files were not rewritten")
    with tables.connect() as db:
        fingerprint = tables.fingerprint(db, f"FROM read_parquet({files}, hive_partitioning = false)")
    if fingerprint != table.fingerprint:
        raise harness.WrongResult(f"the rows have the fingerprint {fingerprint}, expected {table.fingerprint}")
    for file in files:
        if (codec := pyarrow.parquet.read_metadata(file).row_group(0).column(0).compression) != table.codec.upper():
            raise harness.WrongResult(f"{file} has the codec {codec}, expected {table.codec}")

    if sort_column:
        for file in files:
            reader = pyarrow.parquet.ParquetFile(file)
            rows = reader.read([sort_column]) if sorts_whole_files else reader.read_row_group(0, [sort_column])
            keys = rows[0].drop_null()
            if pyarrow.compute.any(pyarrow.compute.less(keys[1:], keys[:-1])).as_py():
                raise harness.WrongResult(f"{file} is not sorted by {sort_column}")
