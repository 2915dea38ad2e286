"""Maintains a lake of 8 GiB for three virtual weeks. Run it with `make bench NAME=fullsize`."""
import collections
import datetime
import json
import os
import time

import duckdb
from pyiceberg.io.pyarrow import _dataframe_to_data_files
from pyiceberg.transforms import IdentityTransform

import arrivals
import cronjob
import garbage
import harness
import logs
import orders
import query
import rows
import s3
import spark
from console import print_row

# For development, BENCH_SIZES shrinks the rows and the target file size to a percentage.
PERCENT = harness.sizes(100)[0]
TARGET_SIZE = (512 << 20) * PERCENT // 100
PROPERTIES = {} if PERCENT == 100 else {"write.target-file-size-bytes": str(TARGET_SIZE)}

LOG_DAYS, LOG_FILES_PER_DAY, LOG_ROWS_PER_FILE = 5, 120, 800 * PERCENT
SORTED_FILES, SORTED_ROWS_PER_FILE = 160, 2500 * PERCENT
UPSERTED_ROWS = 400_000 * PERCENT
ACTIVE_TABLES, ACTIVE_ROWS_PER_FILE = ("active1", "active2", "active3"), 200 * PERCENT
TABLES = ("logs", "sorted", "upserted", *ACTIVE_TABLES)

# No retention period is a multiple of the interval, so the real duration of a run never decides what is due.
INTERVAL, LAST_DAY = 2, 22
DROPPED_LOG_DAYS = 2


def fingerprint(relation):
    """Returns the number of rows and the sum of their hashes. Fingerprints can be added."""
    count, total = relation.aggregate(f"count(*), sum(hash(hash({', '.join(relation.columns)})))").fetchall()[0]
    return collections.Counter(rows=count, hash=total)


def append(table, batches):
    """Commits a file for each Arrow table with PyIceberg, and returns their fingerprint."""
    total = collections.Counter()
    with table.transaction() as transaction, transaction.update_snapshot().fast_append() as commit:
        for batch in batches:
            total += fingerprint(duckdb.from_arrow(batch))
            for file in _dataframe_to_data_files(table.metadata, batch, table.io):
                commit.append_data_file(file)
    return total


def log_batch(number):
    return logs.batch(number, LOG_ROWS_PER_FILE, LOG_FILES_PER_DAY * LOG_ROWS_PER_FILE)


def order_batch(number):
    return duckdb.sql(orders.query(number * SORTED_ROWS_PER_FILE, (number + 1) * SORTED_ROWS_PER_FILE)).to_arrow_table()


def generate(source):
    with s3.minio(source) as address:
        catalog = source.open_catalog(**source.io.properties)

        def create(name, batch):
            return catalog.create_table(f"db.{name}", batch.schema, location=f"s3://{s3.BUCKET}/db/{name}", properties=PROPERTIES)

        table = create("logs", log_batch(0))
        table.update_spec().add_identity("day").commit()
        log_days = [append(table, map(log_batch, range(day * LOG_FILES_PER_DAY, (day + 1) * LOG_FILES_PER_DAY))) for day in range(LOG_DAYS)]
        (source.directory / "logs.json").write_text(json.dumps(log_days))

        table = create("sorted", order_batch(0))
        table.update_sort_order().asc("customer", IdentityTransform()).commit()
        append(table, map(order_batch, range(SORTED_FILES)))

        for name in ACTIVE_TABLES:
            create(name, duckdb.sql(rows.query(1, 1)).to_arrow_table())

        spark.connect("bench", s3.java_catalog(source, f"http://{address}"))
        orders.Upserts("bench.db.upserted", UPSERTED_ROWS).load(PROPERTIES)


class Lake:
    """The tables, their writers, and the rows that they must have."""

    def __init__(self, source, address):
        self.source = source
        self.address = address
        self.catalog = source.open_catalog(**source.io.properties)
        spark.connect("bench", s3.java_catalog(source, f"http://{address}"))

        self.log_days = json.loads((source.directory / "logs.json").read_text(), object_hook=collections.Counter)
        self.sorted_files = SORTED_FILES
        self.upserts = orders.Upserts("bench.db.upserted", UPSERTED_ROWS)
        self.next_ids = dict.fromkeys(ACTIVE_TABLES, 0)

        # The backlog has just arrived, however old the cache is.
        for name in TABLES:
            age = int(1000 * time.time()) - source.metadata(name)["last-updated-ms"]
            arrivals.backdate(source, name, lambda at: at + age, whole_version=True)

    def table(self, name):
        return self.catalog.load_table(f"db.{name}")

    def write(self, day):
        for name in ACTIVE_TABLES:
            self.next_ids[name] = arrivals.append(self.table(name), self.next_ids[name], ACTIVE_ROWS_PER_FILE)
        append(self.table("sorted"), map(order_batch, range(self.sorted_files, self.sorted_files + 2)))
        self.sorted_files += 2
        self.upserts.commit(4)

        # A writer fails before its commit.
        table = self.table("logs")
        list(_dataframe_to_data_files(table.metadata, log_batch(0), table.io))

        # The first run has compacted these partitions, so their files have the full size.
        if day == INTERVAL:
            table.delete(f"day < '{logs.FIRST_DAY + datetime.timedelta(DROPPED_LOG_DAYS)}'")
            del self.log_days[:DROPPED_LOG_DAYS]

    def pass_days(self, days, proxy):
        """Moves the past back. Hints follow the times of their objects."""
        for name in TABLES:
            arrivals.backdate(self.source, name, lambda at: at - days * garbage.DAY_MS, whole_version=True)
        proxy.age_objects(f"{24 * days}h")

        # The name of a trash run starts with its time. The proxy cannot change names, which are signed.
        for run in list(s3.bucket_directory(self.source).glob("db/*/_compactor/trash/*")):
            started, rest = run.name.split("-", 1)
            earlier = datetime.datetime.strptime(started, "%Y%m%dT%H%M%SZ") - datetime.timedelta(days)
            run.rename(run.with_name(f"{earlier:%Y%m%dT%H%M%SZ}-{rest}"))

    def check_rows(self):
        """Reads every table with DuckDB's Iceberg extension, and yields the problems."""
        queries = {"sorted": orders.query(0, self.sorted_files * SORTED_ROWS_PER_FILE), "upserted": self.upserts.rows()}
        queries |= {name: rows.query(count, 1) for name, count in self.next_ids.items()}
        expected = {name: fingerprint(duckdb.sql(sql)) for name, sql in queries.items()} | {"logs": sum(self.log_days, collections.Counter())}

        with query.connect() as db:
            db.execute("SET enable_progress_bar = false; SET enable_external_file_cache = false")
            query.use_store(db, self.address)
            for name in TABLES:
                if int(self.table(name).current_snapshot().summary["total-equality-deletes"] or 0):
                    yield f"{name} has equality deletes, which DuckDB is too slow to apply"
                elif fingerprint(db.sql(f"FROM iceberg_scan('{self.source.metadata_file(name)}')")) != expected[name]:
                    yield f"wrong rows in {name}"


def simulate(lake, proxy):
    job = cronjob.CronJob(lake.source, proxy.url)
    audit = garbage.Audit(lake.source, job.policy)
    measured = []

    def run(row, day):
        audit.list(day)
        before = proxy.counters()
        problems = list(job.run(row, f"day{day:02}"))
        after = proxy.counters()
        measured.append(row)

        problems += audit.check(day, map(lake.table, TABLES))
        sizes = {"Read MiB": after["bytes"] - before["bytes"], "Live MiB": audit.size(audit.live),
                 "Other MiB": audit.size(audit.files.keys() - audit.live), "Trash MiB": audit.size(audit.trash)}
        row.cells |= {"Requests": f"{after['requests'] - before['requests']:,}"} | {column: f"{size >> 20:,}" for column, size in sizes.items()}

        # Wrong rows would stay wrong, so only those that are about to be dropped need an earlier check.
        checks_rows = day in (0, LAST_DAY)
        if checks_rows:
            problems += lake.check_rows()
        if day == LAST_DAY and not any(audit.sizes[name] > 0.75 * TARGET_SIZE for name in audit.purged):
            problems.append("no full-size file went through the trash")
        if problems:
            raise harness.Failure("; ".join(problems))
        return "nothing overdue" + ", exact rows" * checks_rows

    report = harness.Report(["Day"], ["Requests", "Read MiB", "Live MiB", "Other MiB", "Trash MiB"])
    for day in range(0, LAST_DAY + 1, INTERVAL):
        if day < LAST_DAY:
            lake.write(day)
        report.add([str(day)], run, day)
        lake.pass_days(INTERVAL, proxy)

    total = proxy.counters()
    print_row("All", f"{sum(row.wall for row in measured):.2f}", f"{sum(row.cpu for row in measured):.2f}", f"{max(row.memory for row in measured) / 2**20:.0f}",
              f"{total['requests']:,}", f"{total['bytes'] >> 20:,}", "", "", "", f"freed {audit.size(audit.purged) >> 20:,} MiB in {len(audit.purged):,} files")
    print(f"\nThe reports and logs are in {lake.source.directory}.")
    report.finish()


def main():
    # The cached fingerprints depend on DuckDB's hash function.
    source = harness.Input(f"fullsize-{PERCENT}-duckdb{duckdb.__version__}", generate)
    if not harness.PREPARE_ONLY:
        with s3.minio(source) as address, s3.Proxy(address, "-latency", "0s") as proxy:
            os.environ.update(s3.client_env(f"http://{address}"))  # for query.use_store
            simulate(Lake(source, address), proxy)


if __name__ == "__main__":
    main()
