"""Generates the inputs of the jobs in commands.py. Each generator receives the input and its size."""
import dataclasses
import itertools
from collections.abc import Callable, Iterable

from pyiceberg.io.pyarrow import _dataframe_to_data_files

import harness
import logs
import rows
import s3
import synthetic

MANIFEST_ENTRIES = 1000
MERGE_COUNT = 100  # The default of commit.manifest.min-count-to-merge.
FILE_SIZE = 4 << 20  # of files that only the metadata has
ROWS_PER_FILE = 10_000
TINY_FILE_ROWS = 50
FIRST_DAY = 20200101  # of dated_rows


@dataclasses.dataclass
class Lake:
    """An input, whose description has a placeholder for its size."""

    generate: Callable[[harness.Input, int], None]
    large: int
    description: str
    is_on_s3: bool = False

    def count(self, size: str) -> int:
        return self.large if size == "large" else self.large // 10

    def open(self, size: str) -> harness.Input:
        return harness.Input(f"{self.generate.__name__}-{self.count(size)}", self.generate, self.count(size))


def manifests(table: synthetic.Table, files: Iterable[synthetic.DataFile], kind: int = synthetic.DATA) -> list[synthetic.Manifest]:
    remaining, written = iter(files), []
    while batch := list(itertools.islice(remaining, MANIFEST_ENTRIES)):
        written.append(table.manifest(batch, kind=kind))
    return written


def table_on_s3(source: harness.Input, name: str = "t") -> synthetic.Table:
    return synthetic.Table(s3.staging(source) / name, location=f"s3://{s3.BUCKET}/{name}")


def many_files(source: harness.Input, count: int, partition_type: str = "int") -> None:
    """Writes partitions of 100 tiny files, and an orphan for every 20 files."""
    table = synthetic.Table(source.directory / "t", partition_type=partition_type)
    partitions = count // 100
    originals = list(table.parquet_files(rows.query(partitions * TINY_FILE_ROWS, partitions), TINY_FILE_ROWS))
    table.commit(manifests(table, (file for original in originals for file in (original, *table.links(original, 99)))))
    for i in range(count // 20):
        table.write(f"data/part={i % partitions}/orphan-{i}.parquet")
    table.register(source)


def many_days(source: harness.Input, count: int) -> None:
    """Is like many_files, but the partitions are the first days of 1970 and after."""
    many_files(source, count, "date")


def position_deletes(source: harness.Input, count: int) -> None:
    """Writes the metadata of partitions of 20 files, each of which has a position delete file."""
    table = synthetic.Table(source.directory / "t", width=12)
    files = list(table.imaginary_files((i // 20 for i in range(count)), FILE_SIZE))
    data = manifests(table, files)
    table.commit(data)
    table.commit(data + manifests(table, table.imaginary_deletes(files), synthetic.POSITION_DELETES), "delete")
    table.register(source)


def equality_deletes(source: harness.Input, count: int) -> None:
    """Writes the metadata of an unpartitioned table to which each commit has added a data file and an equality delete file."""
    table = synthetic.Table(source.directory / "t", partitioned=False)
    table.expired_snapshots = count
    data = list(table.imaginary_files([0] * count, FILE_SIZE))
    deletes = [table.equality_deletes(0, [i], is_imaginary=True) for i in range(count)]
    sequences = range(1, count + 1)
    table.commit([table.manifest(data, synthetic.EXISTING, sequences),
                  table.manifest(deletes, synthetic.EXISTING, sequences, synthetic.EQUALITY_DELETES)], "replace")
    table.register(source)


def many_snapshots(source: harness.Input, count: int) -> None:
    """Commits one sparse file at a time, and merges the manifests periodically."""
    table = synthetic.Table(source.directory / "t")
    files: list[synthetic.DataFile] = []
    current: list[synthetic.Manifest] = []
    for file in table.imaginary_files((i // 100 for i in range(count)), FILE_SIZE):
        if len(current) == MERGE_COUNT:
            current = [table.manifest(files, synthetic.EXISTING, range(1, table.sequence))]

        table.write(file.path, size=file.size)
        files.append(file)
        current.append(table.manifest([file]))
        table.commit(current)
    table.register(source)


def many_rows(source: harness.Input, count: int, first_partition: int = 0) -> None:
    """Writes rows in ten partitions."""
    table = synthetic.Table(source.directory / "t")
    table.commit(manifests(table, table.parquet_files(rows.query(count, 10, first_partition), ROWS_PER_FILE)))
    table.register(source)


def dated_rows(source: harness.Input, count: int) -> None:
    """Is like many_rows, but the partitions spell ten past days."""
    many_rows(source, count, FIRST_DAY)


def deleted_keys(source: harness.Input, count: int) -> None:
    """Writes a file in each of ten partitions, and equality deletes for 1% of their rows."""
    table = synthetic.Table(source.directory / "t")
    per_partition = count // 10
    data = manifests(table, table.parquet_files(rows.query(count, 10), per_partition))
    table.commit(data)
    deletes = (table.equality_deletes(i, list(range(i * per_partition, (i + 1) * per_partition, 100))) for i in range(10))
    table.commit(data + manifests(table, deletes, synthetic.EQUALITY_DELETES), "delete")
    table.register(source)


def many_tables(source: harness.Input, count: int) -> None:
    """Writes tables whose second snapshot has replaced the only file of the first."""
    for i in range(count):
        table = table_on_s3(source, f"t{i}")
        replace_files(table, 1)
        table.register(source, f"t{i}")
    s3.upload(source)


def replaced_files(source: harness.Input, count: int) -> None:
    table = table_on_s3(source)
    replace_files(table, count)
    table.register(source)
    s3.upload(source)


def replace_files(table: synthetic.Table, count: int) -> None:
    """Commits tiny files, and then replaces them with one other file."""
    new, *old = table.parquet_files(rows.query((count + 1) * TINY_FILE_ROWS, 1), TINY_FILE_ROWS)
    table.commit([table.manifest(old)])
    table.commit([table.manifest(old, synthetic.DELETED, [1] * count), table.manifest([new])], "overwrite")


def orphans(source: harness.Input, count: int) -> None:
    """Writes the given number of orphans, and half as many data files."""
    table = table_on_s3(source)
    table.commit(manifests(table, table.parquet_files(rows.query(count // 2 * TINY_FILE_ROWS, 1), TINY_FILE_ROWS)))
    for i in range(count):
        table.write(f"data/part=0/orphan-{i}.parquet", b"PAR1")
    table.register(source)
    s3.upload(source)


def tiny_files(source: harness.Input, count: int) -> None:
    """Writes partitions of five files."""
    table = table_on_s3(source)
    table.commit(manifests(table, table.parquet_files(rows.query(count * TINY_FILE_ROWS, count // 5), TINY_FILE_ROWS)))
    table.register(source)
    s3.upload(source)


def json_logs(source: harness.Input, count: int) -> None:
    """Writes files of about 1 MB with PyIceberg. They are too small for server-side copies."""
    rows_per_file = 8000
    schema = logs.batch(0, rows_per_file, rows_per_file).schema
    table = s3.staging_catalog(source).create_table("db.t", schema, location=f"s3://{s3.BUCKET}/t")
    with table.transaction() as transaction, transaction.update_snapshot().fast_append() as commit:
        for i in range(count):
            for file in _dataframe_to_data_files(table.metadata, logs.batch(i, rows_per_file, count * rows_per_file), table.io):
                commit.append_data_file(file)
    s3.upload(source)


FILES = Lake(many_files, 200_000, "{:,} files")
DAYS = Lake(many_days, 200_000, "{:,} files")
POSITION_DELETES = Lake(position_deletes, 40_000, "{:,} files, each with a position delete file")
EQUALITY_DELETES = Lake(equality_deletes, 10_000, "{:,} data files and as many equality delete files")
SNAPSHOTS = Lake(many_snapshots, 2000, "{:,} snapshots")
ROWS = Lake(many_rows, 5_000_000, "{:,} rows")
DATED_ROWS = Lake(dated_rows, 5_000_000, "{:,} rows")
DELETED_KEYS = Lake(deleted_keys, 10_000_000, "{:,} rows, 1% deleted by key")
TABLES = Lake(many_tables, 100, "{:,} tables", is_on_s3=True)
FEW_TABLES = Lake(many_tables, 30, "{:,} tables", is_on_s3=True)
REPLACED_FILES = Lake(replaced_files, 750, "{:,} replaced files", is_on_s3=True)
ORPHANS = Lake(orphans, 2000, "{:,} orphans", is_on_s3=True)
TINY_FILES = Lake(tiny_files, 1500, "{:,} tiny files, five per partition", is_on_s3=True)
LOGS = Lake(json_logs, 500, "{:,} files of 1 MB", is_on_s3=True)
