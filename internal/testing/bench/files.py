"""Compacts a table of many real files with one default command. Run it with `make bench NAME=files`."""
import contextlib
import itertools

import harness
import rows
import s3
import synthetic
from console import select
from harness import expect

ROWS_PER_FILE, FILES_PER_PARTITION = 50, 20


def query(files):
    return rows.query(files * ROWS_PER_FILE, files // FILES_PER_PARTITION)


def generate(source, store, count):
    if store == "s3":
        table = synthetic.Table(s3.staging(source) / "t", location=f"s3://{s3.BUCKET}/t")
    else:
        table = synthetic.Table(source.directory / "t")

    # Each commit adds a file to every partition, so no manifest can be pruned.
    files, manifests = list(table.parquet_files(query(count), ROWS_PER_FILE)), []
    for i in range(FILES_PER_PARTITION):
        manifests.append(table.manifest(files[i::FILES_PER_PARTITION]))
        table.commit(manifests)
    table.register(source)

    if store == "s3":
        s3.upload(source)


def compact(row, source, address):
    """Compacts the table and returns the number of commits. address is MinIO's, or None for the local disk."""
    before = len(source.metadata()["snapshots"])
    with s3.proxy(row, address) if address else contextlib.nullcontext():
        row.compactor(source, "compact", "db.t")
    commits = len(source.metadata()["snapshots"]) - before
    row.cells["Commits"] = str(commits)
    return commits


def first_run(row, source, address, count):
    compact(row, source, address)
    return rows.check(source, query(count), count // FILES_PER_PARTITION)


def second_run(row, source, address):
    expect("commits", compact(row, source, address), 0)
    return "nothing to do"


def main():
    stores = select("BENCH_STORES", ("local", "s3"), default="local")
    report = harness.Report(["Job", "Store", "Files"], ["Commits", *(s3.COLUMNS if "s3" in stores else ())])
    for store, count in itertools.product(stores, harness.sizes(100_000)):
        source = harness.Input(f"files-{store}-{count}", generate, store, count)
        with s3.minio(source) if store == "s3" else contextlib.nullcontext() as address:
            report.add(["`compact`", store, f"{count:,}"], first_run, source, address, count)
            report.add(["`compact` again", store, f"{source.count_files():,}"], second_run, source, address)
    report.finish()


if __name__ == "__main__":
    main()
