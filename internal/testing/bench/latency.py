"""Measures how well compactor hides the latency of an object store. Run it with `make bench NAME=latency`."""
import dataclasses
import shutil

import duckdb

import harness
import rows
import s3
from console import select
from harness import expect

ROWS_PER_FILE, FILES_PER_PARTITION, IDLE_TABLES = 500, 5, 60


def query(files):
    return rows.query(files * ROWS_PER_FILE, files // FILES_PER_PARTITION)


def generate(source, files):
    catalog = s3.staging_catalog(source)
    data = duckdb.sql(query(files)).to_arrow_table()

    flat, partitioned = (catalog.create_table(f"db.{name}", data.schema) for name in ("flat", "partitioned"))
    partitioned.update_spec().add_identity("part").commit()
    for table in flat, partitioned:
        rows.append(table, data, ROWS_PER_FILE)

    for i in range(IDLE_TABLES):
        catalog.create_table(f"db.idle{i}", data.schema).append(data.slice(0, ROWS_PER_FILE))
    s3.upload(source)


@dataclasses.dataclass
class Jobs:
    source: harness.Input
    address: str
    files: int
    rclone_wall: float = 0

    def rclone(self, row):
        target = self.source.directory / "download"
        prefix = self.source.metadata("flat")["location"].replace("s3://", ":s3:") + "/data"
        with s3.proxy(row, self.address):
            row.run(self.source, "rclone", [*s3.RCLONE_COPY, prefix, target])
        expect("downloaded files", len(list(target.iterdir())), self.files)
        shutil.rmtree(target)
        self.rclone_wall = row.wall
        return f"{self.files:,} files downloaded"

    def compactor(self, row, args, faults=()):
        # Compaction deletes no objects, so restoring the catalog undoes the previous job.
        self.source.restore_catalog()
        with s3.proxy(row, self.address, *faults):
            output = row.compactor(self.source, *args)
        if self.rclone_wall:
            row.cells["Wall / rclone"] = f"{row.wall / self.rclone_wall:.2f}"
        return harness.reported_tables(output)

    def compact(self, row, table, flags=(), faults=()):
        self.compactor(row, ["compact", *flags, f"db.{table}"], faults)
        return rows.check(self.source, query(self.files), 1 if table == "flat" else self.files // FILES_PER_PARTITION, table)

    def dry_run(self, row):
        (table,) = self.compactor(row, ["compact", "--dry-run", "db.partitioned"])
        groups = table["steps"][0]["groups"]
        expect("groups", groups, self.files // FILES_PER_PARTITION)
        return f"{groups:,} groups planned"

    def idle(self, row):
        tables = self.compactor(row, ["run", "db.idle*"])
        expect("idle tables", sum(table["status"] == "nothing-to-do" for table in tables), IDLE_TABLES)
        return "nothing to do"


JOBS = {
    "compact": ("One partition", Jobs.compact, "flat"),
    "partitions": (f"{FILES_PER_PARTITION} files per partition", Jobs.compact, "partitioned"),
    "dry-run": (f"{FILES_PER_PARTITION} files per partition, dry run", Jobs.dry_run),
    "sort": ("One partition, sorted", Jobs.compact, "flat", ["--sort-order", "amount"]),
    "verify": ("One partition, `--verify`", Jobs.compact, "flat", ["--verify"]),
    "idle": (f"`run` on {IDLE_TABLES} idle tables", Jobs.idle),
    "throttle": ("503 above 20 concurrent requests", Jobs.compact, "partitioned", [], ["-limit", "20"]),
    "stall": ("1% of requests stall", Jobs.compact, "partitioned", [], ["-stall-every", "100"]),
}


def main():
    selected = [JOBS[name] for name in select("BENCH_JOBS", JOBS)]
    report = harness.Report(["Job"], ["Wall / rclone", *s3.COLUMNS, "Faults"])
    for files in harness.sizes(1500):
        source = harness.Input(f"latency-{files}", generate, files)
        with s3.minio(source) as address:
            jobs = Jobs(source, address, files)
            if not harness.PREPARE_ONLY:
                jobs.rclone(harness.Row())  # A cold MinIO would slow down only the baseline.

            report.add(["rclone, 64 transfers"], jobs.rclone)
            for title, job, *args in selected:
                report.add([title], lambda row: job(jobs, row, *args))
    report.finish()


if __name__ == "__main__":
    main()
