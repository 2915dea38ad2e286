"""Measures what each kind of delete file costs the readers of a large table. Run it with `make bench NAME=upserts`.

docs/internals/benchmarks.md describes the method.
"""
import collections
import functools
import itertools

import duckdb

import harness
import orders
import queries
import spark
from console import print_header, print_row

(ROWS,) = harness.sizes(40_000_000)
DATA_FILES = 3
PERCENTS = (2, 10)  # of the loaded rows that are updated after each commit
CPU_LIMIT = 30

# The readers expect TPC-H's names.
COLUMNS = "id AS o_orderkey, version, customer, ordered_at::DATE AS o_orderdate, status, amount::DECIMAL(15, 2) AS o_totalprice, payment, store"
SCHEMA = "o_orderkey long, version int, customer long, o_orderdate date, status string, o_totalprice decimal(15, 2), payment string, store string"
QUERIES = {f"since {queries.SCAN_SINCE}": "true", f"o_orderkey {ROWS // 2}": f"o_orderkey = {ROWS // 2}"}

Variant = collections.namedtuple("Variant", "title version percent is_converted")
VARIANTS = {
    "fresh": Variant("None", 2, 0, False),
    "few_positions": Variant("Position delete files", 2, 2, True),
    "positions": Variant("Position delete files", 2, 10, True),
    "vectors": Variant("Deletion vectors", 3, 10, True),
    "keys": Variant("Equality deletes", 2, 10, False),
}


def checkpoint(percent):
    return orders.CHECKPOINTS * percent // 100


def rows_after(percent):
    return f"SELECT {COLUMNS} FROM ({orders.Upserts('', ROWS, checkpoint(percent)).rows()})"


def generate(source):
    """Creates a table for each variant. The tables share their data files."""

    def write(name, rows):
        path = f"{source.directory}/{name}.parquet"
        ids = {column: i + 1 for i, column in enumerate(duckdb.sql(rows).columns)}
        duckdb.sql(f"COPY ({rows}) TO '{path}' (FIELD_IDS {ids}, COMPRESSION zstd, COMPRESSION_LEVEL 1, ROW_GROUP_SIZE 1000000)")
        return path

    commits = []
    for first, end in itertools.pairwise(ROWS * i // DATA_FILES for i in range(DATA_FILES + 1)):
        commits.append((0, write(f"loaded-{first}", f"SELECT {COLUMNS} FROM ({orders.query(first, end)})")))
    for previous, percent in itertools.pairwise((0, *PERCENTS)):
        rows = write(f"rows-{percent}", f"{rows_after(percent)} WHERE version > {checkpoint(previous)}")
        commits.append((percent, rows, write(f"keys-{percent}", f"SELECT o_orderkey FROM '{rows}'")))

    spark.connect("bench", {"type": "jdbc", "uri": f"jdbc:sqlite:{source.catalog}", "jdbc.schema-version": "V1", "warehouse": str(source.directory)})
    for name, variant in VARIANTS.items():
        spark.session().sql(f"CREATE TABLE bench.db.{name} ({SCHEMA}) USING iceberg TBLPROPERTIES ('format-version' = {variant.version})")
        for percent, *files in commits:
            if percent <= variant.percent:
                spark.commit_files(spark.load(f"bench.db.{name}"), *files)


def convert(source, name):
    """Returns the CPU seconds of a default compaction, which must only convert deletes."""
    row = harness.Row()
    (step,) = harness.reported_tables(row.compactor(source, "compact", f"db.{name}"))[0]["steps"]
    harness.expect("rewritten groups and remaining equality deletes", (step["groups"], step.get("equality_delete_files_left", 0)), (0, 0))
    return row.cells["CPU s"]


@functools.cache
def expected(percent, query):
    return duckdb.sql(f"SELECT count(*), sum(o_totalprice) FROM ({rows_after(percent)}) WHERE {QUERIES[query]}").fetchall()[0]


def measure(source, name, query, reader):
    """Returns the best CPU seconds of a query."""
    times = []
    while len(times) < queries.REPEATS and sum(times) < queries.REPEAT_LIMIT:
        times.append(reader.run("local", source.metadata_file(name), query, expected(VARIANTS[name].percent, query)))
        if times[-1] is None:
            return f"over {CPU_LIMIT}"
    return f"{min(times):.2f}"


def main():
    duckdb.sql("SET enable_progress_bar = false")
    source = harness.Input(f"upserts-{ROWS}", generate)
    if harness.PREPARE_ONLY:
        return

    conversions = {name: convert(source, name) for name, variant in VARIANTS.items() if variant.is_converted}
    jobs = list(itertools.product(QUERIES, [queries.Reader(engine, CPU_LIMIT) for engine in queries.READERS]))
    for job in jobs:  # Warms up the readers.
        measure(source, "fresh", *job)

    print("All times are CPU seconds.")
    print_header("Deletes", "Updated rows", "Conversion", *queries.TITLES)
    for name, variant in VARIANTS.items():
        print_row(variant.title, f"{variant.percent}%", conversions.get(name, ""), *(measure(source, name, *job) for job in jobs))


if __name__ == "__main__":
    main()
