"""Compares converting equality deletes with rewriting the table. Run it with `make bench NAME=convert`.

docs/internals/benchmarks.md describes the method.
"""
import json
import os
import shutil
import statistics
import tempfile
import time
from pathlib import Path

import spark
import tables
import tools
import tpch

KEY = ["l_orderkey", "l_linenumber"]
DELETED = "l_partkey % 100 = 0"
QUERY = "SELECT count(*), sum(l_extendedprice), sum(l_orderkey * l_linenumber) FROM {}"

# The input has small files, which the conversion must not merge.
CONVERT = ["--rewrite-deletes", "--min-file-size", "1KiB"]


def register(metadata, scratch):
    """Returns the name under which Spark reads a metadata file."""
    catalog = spark.new_catalog(tempfile.mkdtemp(dir=scratch))
    spark.session().sql(f"CALL {catalog}.system.register_table(table => 'db.t', metadata_file => '{metadata}')").collect()
    return f"{catalog}.db.t"


def create(source, version, keys, scratch):
    """Returns a table in scratch that has the data files of source, and equality deletes for the file of keys."""
    session, table = spark.session(), spark.new_catalog(scratch) + ".db.t"
    iceberg = session._jvm.org.apache.iceberg
    session.table(source).limit(0).writeTo(table).using("iceberg").tableProperty("format-version", str(version)).create()
    target, original = spark.load(table), spark.load(source)
    append = target.newFastAppend()
    for file in original.currentSnapshot().addedDataFiles(original.io()):
        append.appendFile(file)
    append.commit()

    ids = session.sparkContext._gateway.new_array(session._jvm.int, len(KEY))
    for i, name in enumerate(KEY):
        ids[i] = target.schema().findField(name).fieldId()
    metrics = iceberg.parquet.ParquetUtil.fileMetrics(target.io().newInputFile(keys), iceberg.MetricsConfig.getDefault())
    deletes = iceberg.FileMetadata.deleteFileBuilder(target.spec()).ofEqualityDeletes(ids)
    target.newRowDelta().addDeletes(deletes.withPath(keys).withFileSizeInBytes(os.path.getsize(keys)).withMetrics(metrics).build()).commit()
    return table


def compact(original, flags, scratch):
    """Runs compactor on a copy of a catalog. Returns the measurements, the step's report and the new metadata file."""
    # compactor skips a table whose catalog entry is older than its metadata files. Spark's names start with a v.
    for earlier_run in Path(tables.local_path(tables.metadata_file(original))).parent.glob("[0-9]*.metadata.json"):
        earlier_run.unlink()

    catalog = shutil.copy(original, f"{scratch}/copy.db")
    binary = os.path.abspath(os.environ["TPCH_COMPACTOR"])
    result, report = tools.measure([binary, "compact", "--catalog-uri", f"sqlite:///{catalog}", "--output", "json", *flags, "db.t"], scratch)
    return result, json.loads(report)["tables"][0]["steps"][0], tables.metadata_file(catalog)


def query(table, expected):
    """Returns Spark's median wall time, after a run that warms up the JVM."""
    seconds = []
    for _ in range(1 + tpch.RUNS):
        start = time.perf_counter()
        row = tuple(spark.session().sql(QUERY.format(table)).collect()[0])
        seconds.append(time.perf_counter() - start)
        if row != expected:
            raise tools.WrongResult(f"the query returned {row}, expected {expected}")
    return f"{statistics.median(seconds[1:]):.2f}"


def compare(version, scratch):
    source, keys = register(tables.Input("spark").metadata, scratch), f"{scratch}/keys.parquet"
    ids = {name: spark.load(source).schema().findField(name).fieldId() for name in KEY}
    with tables.open_source() as db:
        db.execute(f"COPY (SELECT {', '.join(KEY)} FROM lineitem WHERE {DELETED}) TO '{keys}' (FIELD_IDS {ids})")
        expected = db.execute(QUERY.format(f"lineitem WHERE NOT ({DELETED})")).fetchall()[0]

    table, catalog_file = create(source, version, keys, scratch), f"{scratch}/input.db"
    tpch.print_row(f"v{version}", "(input)", "", "", "", "", query(table, expected))
    tables.create_catalog(catalog_file, spark.metadata_file(table))

    baseline = None
    for title, flags in {"Rewrite": ["--rewrite-all"], "Convert": CONVERT, "Convert, `--verify`": [*CONVERT, "--verify"]}.items():
        results, steps, metadata = zip(*(compact(catalog_file, flags, scratch) for _ in range(tpch.RUNS)))
        if "--rewrite-deletes" in flags and not steps[0].get("equality_delete_files_converted"):
            raise tools.WrongResult(f"nothing was converted: {steps[0]['reason']}")

        result = tpch.median(results)
        baseline = baseline or result.cpu
        tpch.print_row("", title, f"{result.cpu:.2f}", f"{result.cpu / baseline:.0%}", f"{result.wall:.2f}",
                       f"{result.memory / 1e6:.0f}", query(register(metadata[-1], scratch), expected))


def main():
    tables.ROOT.mkdir(parents=True, exist_ok=True)
    tpch.print_header("Format", "Job", "CPU s", "Of the rewrite", "Wall s", "Peak memory MB", "Spark query s")
    for version in (2, 3):
        with tempfile.TemporaryDirectory(dir=tables.ROOT) as scratch:
            compare(version, scratch)


if __name__ == "__main__":
    main()
