"""Loads TPC-H orders, and changes them in batches with Spark or Flink."""
import contextlib
import dataclasses

import flink
import harness
import s3
import spark
import tables

LOADED_ROWS = harness.sizes(500_000)[0]
SIZE = f"{LOADED_ROWS}-sf{tables.SCALE:g}"

# The load fills about seven files. Pages shrink too, because Java counts an open page at its uncompressed size. It would
# otherwise close files far below the target, and Spark would rewrite them again and again.
LAYOUT = {"write.target-file-size-bytes": str(LOADED_ROWS * 4), "write.parquet.page-row-limit": str(LOADED_ROWS // 250)}

COLUMNS = "o_orderkey, o_custkey, o_orderstatus, o_totalprice, o_orderdate, o_orderpriority, o_clerk, o_shippriority, o_comment"
APPEND = "INSERT INTO {table} SELECT /*+ REPARTITION(4) */ * FROM ({batch})"
DAILY_LOAD = "INSERT INTO {table} SELECT /*+ REPARTITION_BY_RANGE(4, o_custkey) */ * FROM ({batch}) SORT BY o_custkey"
MERGE = "MERGE INTO {table} t USING ({batch}) b ON t.o_orderkey = b.o_orderkey WHEN MATCHED THEN UPDATE SET * WHEN NOT MATCHED THEN INSERT *"
UPSERT = "INSERT INTO {table} /*+ OPTIONS('upsert-enabled' = 'true', 'write-parallelism' = '2') */ {batch}"


@dataclasses.dataclass
class Workload:
    title: str
    statement: str
    rivals: tuple = ()  # The other kinds of maintenance to measure.
    properties: dict = dataclasses.field(default_factory=dict)
    partition_by: str = ""

    loaded_rows: int = LOADED_ROWS
    batch_rows: int = LOADED_ROWS // 50
    batches: int = 12
    recent: float = 0  # The part of a batch that updates the newest tenth of the orders.
    scattered: float = 0  # The part that updates any orders. The rest of the batch is new orders.

    # In these expressions, n numbers the orders as they arrive.
    key: str = "o_orderkey"
    date: str = "o_orderdate"
    load_order: str = "n"
    lookup_column: str = "o_orderkey"

    period: int = 1  # Hours between batches.
    runs: tuple = (0,)  # Hours from a batch to each run that follows it.
    backlog: int = 0  # The number of initial batches that no run follows.

    def rows(self):
        """Returns a DuckDB connection with the table `changes`, in which batch 0 is the load, and the macro `rows_after(batch)`."""
        new_rows = round(self.batch_rows * (1 - self.recent - self.scattered))
        return tables.open_source().execute(f"""
            CREATE TABLE inserts AS
            SELECT * REPLACE ({self.key} AS o_orderkey, {self.date} AS o_orderdate) FROM (
                SELECT *, row_number() OVER (ORDER BY o_orderkey) AS n, greatest(0, ceil((n - {self.loaded_rows}) / {new_rows}))::INT AS batch
                FROM orders QUALIFY batch <= {self.batches});

            CREATE TABLE changes AS
            FROM inserts UNION ALL
            SELECT inserts.* REPLACE ((o_totalprice + later)::DECIMAL(15, 2) AS o_totalprice, later::INT AS batch)
            FROM inserts JOIN generate_series(1, {self.batches}) batches(later) ON later > batch
            WHERE hash(n * {self.batches} + later) % {LOADED_ROWS}
                < {self.batch_rows} * ({self.scattered} + if(n > 0.9 * {LOADED_ROWS} + (later - 1) * {new_rows}, 10 * {self.recent}, 0));

            CREATE MACRO rows_after(latest) AS TABLE FROM changes WHERE batch <= latest QUALIFY batch = max(batch) OVER (PARTITION BY n)""")


RIVALS = ("none", "spark")
V3 = {"format-version": "3"}
WORKLOADS = {
    "append": Workload("Appends", APPEND, RIVALS),
    # With scattered updates, every batch would rewrite the whole table.
    "cow": Workload("Copy-on-write", MERGE, RIVALS, recent=0.5),
    "vectors": Workload("Deletion vectors", MERGE, RIVALS, recent=0.45, scattered=0.05, properties=V3 | {"write.merge.mode": "merge-on-read"}),
    "upsert": Workload("Flink upserts, v2", UPSERT, RIVALS, recent=0.45, scattered=0.05),
    "upsert3": Workload("Flink upserts, v3", UPSERT, recent=0.45, scattered=0.05, properties=V3),
    "uuid": Workload("UUID upserts", UPSERT, recent=0.45, scattered=0.05, key="md5(n::VARCHAR)::UUID::VARCHAR"),
    "weekly": Workload("Weekly upserts", UPSERT, batch_rows=LOADED_ROWS // 100, batches=6, scattered=0.5, period=7 * 24, runs=(0, 48)),
    # The keys are random, so that only the date shows the order of the loads.
    "daily": Workload("Daily loads", DAILY_LOAD, ("none", "binpack"), loaded_rows=0, batches=30, period=24, backlog=29,
                      key="(hash(n) >> 24)::BIGINT", date="DATE '1998-01-01' + batch", load_order="batch, o_custkey", lookup_column="o_orderdate"),
    # The load and the batch each add a file of about 45% of the target size to each partition.
    "healthy": Workload("Healthy old table", APPEND, ("none",), loaded_rows=LOADED_ROWS * 7 // 10, batch_rows=LOADED_ROWS * 7 // 10, batches=1,
                        runs=(30 * 24,), date="DATE '1998-01-01' + (n % 10)::INT", partition_by="o_orderdate"),
}


class Writer:
    """Writes a workload's tables in an input whose MinIO is running at the address."""

    def __init__(self, workload, source, address):
        self.workload = workload
        self.source = source
        self.catalog = s3.java_catalog(source, f"http://{address}")
        spark.connect("bench", self.catalog)

    def stage(self, db):
        """Saves the result of Workload.rows where the engines can read it."""
        for name, rows in {"initial": "changes WHERE batch = 0", "batches": "changes WHERE batch > 0", "final": f"rows_after({self.workload.batches})"}.items():
            db.sql(f"SELECT {COLUMNS}, batch FROM {rows} ORDER BY {self.workload.load_order}").to_parquet(f"{self.source.directory}/{name}.parquet")
        spark.session().sql(f"CREATE TABLE bench.db.batches USING iceberg PARTITIONED BY (batch) AS FROM parquet.`{self.source.directory}/batches.parquet`")

    def load(self, name, staged):
        """Creates a table of full-size files in the order of the staged rows. It has no sort order."""
        table = f"bench.db.{name}"
        rows = spark.session().read.parquet(f"{self.source.directory}/{staged}.parquet").drop("batch").coalesce(1)
        writer = rows.writeTo(table).using("iceberg")
        for key, value in (self.workload.properties | LAYOUT).items():
            writer.tableProperty(key, value)
        if self.workload.partition_by:
            writer.partitionedBy(self.workload.partition_by)
        writer.create()

        if self.workload.statement == UPSERT:
            spark.set_primary_key(table, "o_orderkey")

    def feed(self, names):
        """Loads the named tables, and writes each batch to all of them. Yields the number of each batch once it is written."""
        for name in names:
            self.load(name, "initial")

        engine = flink.cluster(self.catalog) if self.workload.statement == UPSERT else contextlib.nullcontext(spark.session().sql)
        with engine as sql:
            for batch in range(1, self.workload.batches + 1):
                for name in names:
                    sql(self.workload.statement.format(table=f"bench.db.`{name}`", batch=f"SELECT {COLUMNS} FROM bench.db.batches WHERE batch = {batch}"))
                yield batch
