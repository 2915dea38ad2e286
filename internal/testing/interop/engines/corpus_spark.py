"""Reads Parquet files with Spark's native and Iceberg readers, with and without vectorization.

Reads one JSON job per line from standard input and prints a JSON list of mismatches.
"""
import glob
import json
import os
import shutil
import sys

responses = os.fdopen(os.dup(1), "w", encoding="utf-8")
os.dup2(2, 1)  # Keep library output out of the response.

from pyspark.sql import SparkSession, functions  # noqa: E402 (the JVM inherits the redirection)

settings = {
    "spark.jars": ",".join(glob.glob(os.environ["INTEROP_JARS"] + "/iceberg-spark-runtime-*.jar")),
    "spark.ui.enabled": "false", "spark.ui.showConsoleProgress": "false", "spark.driver.memory": "1g", "spark.driver.bindAddress": "127.0.0.1",
    "spark.driver.host": "127.0.0.1", "spark.sql.shuffle.partitions": "1", "spark.sql.session.timeZone": "UTC",
}
builder = SparkSession.builder.master("local[1]")
for key, value in settings.items():
    builder = builder.config(key, value)
spark = builder.getOrCreate()
spark.sparkContext.setLogLevel("ERROR")


def read_with_spark(paths, vectors):
    spark.conf.set("spark.sql.parquet.enableVectorizedReader", vectors)
    return [spark.read.parquet(path) for path in paths]


def read_with_iceberg(location, vectors):
    return [spark.read.format("iceberg").option("vectorization-enabled", vectors).load(location)]


def rows(frames):
    return [tuple(row) for frame in frames for row in frame.collect()]


def conditions(number, names, found):
    """Yields a few (column, value, matching rows) to test pruning by bounds, page indexes and dictionaries."""
    flat = [i for i, name in enumerate(names) if name.startswith("flat_")]
    for k in range(3 if flat else 0):
        column = flat[(3 * number + k) % len(flat)]
        values = [row[column] for row in found if row[column] is not None and row[column] == row[column]]
        if values:
            value = values[len(values) // 2]
            yield names[column], value, [row for row in found if row[column] == value]


def make_hadoop_table(metadata):
    """Copies the metadata file to where Iceberg finds it without a catalog, and returns the table location."""
    directory = os.path.dirname(metadata)
    shutil.copyfile(metadata, directory + "/v1.metadata.json")
    with open(directory + "/version-hint.text", "w", encoding="utf-8") as hint:
        hint.write("1")
    return "file://" + os.path.dirname(directory)


def diff_rows(job, label, got, want):
    # Unlike ==, repr treats NaNs as equal and distinguishes 0.0 from -0.0.
    got, want = [repr(row) for row in got], [repr(row) for row in want]
    if got != want:
        at = next((i for i, (a, b) in enumerate(zip(got, want)) if a != b), min(len(got), len(want)))
        yield f"{job['name']}: {label}: {len(got)} of {len(want)}, at {at}: {str(got[at:at + 1])[:500]} is not {str(want[at:at + 1])[:500]}"


def compare(number, job):
    tables = {side: make_hadoop_table(metadata) for side, metadata in job["tables"].items()}
    kinds = ("true", "false") if job["vectors"] else ("false",)
    readers = {f"Iceberg, vectors {kind}": lambda side, k=kind: read_with_iceberg(tables[side], k) for kind in kinds}
    if job["plain"]:
        readers.update({f"Spark, vectors {kind}": lambda side, k=kind: read_with_spark(job[side], k) for kind in kinds})
    for reader, frames in readers.items():
        want = rows(frames("reference"))
        yield from diff_rows(job, reader, rows(frames("outputs")), want)
        if reader.endswith("false") and job["vectors"]:
            continue
        for name, value, expected in conditions(number, frames("outputs")[0].columns, want):
            for frame in frames("outputs"):
                yield from diff_rows(job, f"{reader}, {name} = {value!r}", rows([frame.where(functions.col(name) == functions.lit(value))]), expected)


mismatches = []
for number, line in enumerate(sys.stdin):
    job = json.loads(line)
    try:
        mismatches += compare(number, job)
    except Exception as error:
        mismatches.append(f"{job['name']}: {type(error).__name__}: {str(error)[:400]}")
print(json.dumps(mismatches), file=responses, flush=True)
spark.stop()
