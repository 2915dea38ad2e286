"""Measures what a claim costs a backlog if no writer waits. Run it with `make bench NAME=backlog`.

The store limits each connection, as S3 does. The files and that limit are scaled down together, so that a partition takes
about as long as the default max_hold, and two cores can stand in for the 16 that compactor is told to use.
"""
import duckdb

import harness
import rows
import s3

PARTITIONS, ROWS_PER_FILE = 8, 40_000
BYTES_PER_SECOND = 500_000
CLAIM_MODES = ("none", "file")


def query(files):
    return rows.query(files * ROWS_PER_FILE, PARTITIONS)


def generate(source, files):
    data = duckdb.sql(query(files)).to_arrow_table()
    table = s3.staging_catalog(source).create_table("db.t", data.schema)
    table.update_spec().add_identity("part").commit()
    rows.append(table, data, ROWS_PER_FILE)
    s3.upload(source)


def compact(row, source, files, mode, seconds):
    """Compacts the table, and records the wall time of the claim mode in seconds."""
    with s3.minio(source) as address:
        with s3.proxy(row, address, "-bandwidth", str(BYTES_PER_SECOND)):
            row.env |= {"GOMAXPROCS": "16", "COMPACTOR_CLAIM_DIR": str(source.directory), "COMPACTOR_CLAIM_REALM": "bench"}
            row.compactor(source, "compact", "--claim-mode", mode, "--memory", "8GiB", "db.t")

        seconds[mode] = row.wall
        if "none" in seconds:
            row.cells["Wall / no claim"] = f"{row.wall / seconds['none']:.2f}"
        row.cells["Commits"] = str(len(source.metadata()["snapshots"]) - 1)
        return rows.check(source, query(files), PARTITIONS)


def main():
    report = harness.Report(["Files", "Claim mode"], ["Wall / no claim", "Commits", *s3.COLUMNS])
    for files in harness.sizes(240):
        seconds = {}
        for mode in CLAIM_MODES:
            source = harness.Input(f"backlog-{files}", generate, files)
            report.add([f"{files:,}", mode], compact, source, files, mode, seconds)
    report.finish()


if __name__ == "__main__":
    main()
