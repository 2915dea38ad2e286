"""Defines the rows of the scale benchmarks, and checks that a table holds exactly these rows."""
import duckdb
import pyarrow
import pyarrow.parquet
from pyiceberg.io.pyarrow import _dataframe_to_data_files

from harness import expect

COLUMNS = {"part": "int", "id": "long", "amount": "double", "name": "string"}

duckdb.execute("SET enable_progress_bar = false")


def query(count, partitions, first_partition=0):
    """Returns the SQL for rows with consecutive IDs, ordered by partition."""
    return f"""SELECT ({first_partition} + id * {partitions} // {count})::INT AS part, id, (id * 2654435761 % 1000003 / 100)::DOUBLE AS amount,
        'user-' || id * 40503 % 99991 AS name FROM range({count}) t(id)"""


def append(table, data, rows_per_file):
    """Uses the writer behind PyIceberg's Table.append, without the cost of a commit for each file."""
    with table.transaction() as transaction, transaction.update_snapshot().fast_append() as commit:
        for start in range(0, len(data), rows_per_file):
            for file in _dataframe_to_data_files(table.metadata, data.slice(start, rows_per_file), table.io):
                commit.append_data_file(file)


def check(source, expected_query, expected_files, table="t"):
    """Checks the current snapshot of a table, and describes it."""
    files = [entry.data_file.file_path for m in source.manifests(table) for entry in m.fetch_manifest_entry(source.io)]
    expect("data files", len(files), expected_files)
    check_files(source, files, expected_query)
    return f"exact rows in {len(files):,} {'file' if len(files) == 1 else 'files'}"


def check_files(source, files, expected_query):
    parts = []
    for location in files:
        with source.io.new_input(location).open() as file:
            parts.append(pyarrow.parquet.ParquetFile(file).read(list(COLUMNS), use_threads=False))

    fingerprint = f"count(*), sum(hash(hash({', '.join(COLUMNS)})))"
    actual, expected = duckdb.from_arrow(pyarrow.concat_tables(parts).combine_chunks()), duckdb.sql(expected_query)
    expect("row count and hash", actual.aggregate(fingerprint).fetchall(), expected.aggregate(fingerprint).fetchall())
