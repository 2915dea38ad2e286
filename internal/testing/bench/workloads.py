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
BATCHES = 12
BATCH_ROWS = LOADED_ROWS // 50

# The load fills about seven files. Pages shrink too, because Java counts an open page at its uncompressed size. It would
# otherwise close files far below the target, and Spark would rewrite them again and again.
LAYOUT = {"write.target-file-size-bytes": str(LOADED_ROWS * 4), "write.parquet.page-row-limit": str(LOADED_ROWS // 250)}

COLUMNS = "o_orderkey, o_custkey, o_orderstatus, o_totalprice, o_orderdate, o_orderpriority, o_clerk, o_shippriority, o_comment"
APPEND = "INSERT INTO {table} SELECT /*+ REPARTITION(4) */ * FROM ({batch})"
MERGE = "MERGE INTO {table} t USING ({batch}) b ON t.o_orderkey = b.o_orderkey WHEN MATCHED THEN UPDATE SET * WHEN NOT MATCHED THEN INSERT *"
UPSERT = "INSERT INTO {table} /*+ OPTIONS('upsert-enabled' = 'true', 'write-parallelism' = '2') */ {batch}"


@dataclasses.dataclass
class Workload:
    title: str
    statement: str
    recent: float = 0  # The part of a batch that updates the newest tenth of the orders.
    scattered: float = 0  # The part that updates any orders. The rest of the batch is new orders.
    properties: dict = dataclasses.field(default_factory=dict)

    def rows(self):
        """Returns a DuckDB connection with the tables `changes`, in which batch 0 is the load, and `final`."""
        new_rows = round(BATCH_ROWS * (1 - self.recent - self.scattered))
        return tables.open_source().execute(f"""
            CREATE TABLE inserts AS
            SELECT *, row_number() OVER (ORDER BY o_orderkey) AS n, greatest(0, ceil((n - {LOADED_ROWS}) / {new_rows}))::INT AS batch
            FROM orders QUALIFY batch <= {BATCHES};

            CREATE TABLE changes AS
            FROM inserts UNION ALL
            SELECT inserts.* REPLACE ((o_totalprice + later)::DECIMAL(15, 2) AS o_totalprice, later::INT AS batch)
            FROM inserts JOIN generate_series(1, {BATCHES}) batches(later) ON later > batch
            WHERE hash(n * {BATCHES} + later) % {LOADED_ROWS}
                < {BATCH_ROWS} * ({self.scattered} + if(n > 0.9 * {LOADED_ROWS} + (later - 1) * {new_rows}, 10 * {self.recent}, 0));

            CREATE TABLE final AS FROM changes QUALIFY batch = max(batch) OVER (PARTITION BY o_orderkey)""")


WORKLOADS = {
    "append": Workload("Appends", APPEND),
    # With scattered updates, every batch would rewrite the whole table.
    "cow": Workload("Copy-on-write", MERGE, recent=0.5),
    "vectors": Workload("Deletion vectors", MERGE, recent=0.45, scattered=0.05, properties={"format-version": "3", "write.merge.mode": "merge-on-read"}),
    "upsert": Workload("Flink upserts", UPSERT, recent=0.45, scattered=0.05),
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
        for name, rows in {"initial": "changes WHERE batch = 0", "batches": "changes WHERE batch > 0", "final": "final"}.items():
            db.sql(f"SELECT {COLUMNS}, batch FROM {rows} ORDER BY o_orderkey").to_parquet(f"{self.source.directory}/{name}.parquet")
        spark.session().sql(f"CREATE TABLE bench.db.batches USING iceberg PARTITIONED BY (batch) AS FROM parquet.`{self.source.directory}/batches.parquet`")

    def load(self, name, staged):
        """Creates a table of full-size files in key order. It has no sort order."""
        table = f"bench.db.{name}"
        rows = spark.session().read.parquet(f"{self.source.directory}/{staged}.parquet").drop("batch").coalesce(1)
        writer = rows.writeTo(table).using("iceberg")
        for key, value in (self.workload.properties | LAYOUT).items():
            writer.tableProperty(key, value)
        writer.create()

        if self.workload.statement == UPSERT:
            spark.load(table).updateSchema().allowIncompatibleChanges().requireColumn("o_orderkey").setIdentifierFields(["o_orderkey"]).commit()

    def feed(self, names, maintain):
        """Loads the named tables, and writes each batch to all of them. Calls maintain after each batch."""
        for name in names:
            self.load(name, "initial")

        engine = flink.cluster(self.catalog) if self.workload.statement == UPSERT else contextlib.nullcontext(spark.session().sql)
        with engine as sql:
            for batch in range(1, BATCHES + 1):
                for name in names:
                    sql(self.workload.statement.format(table=f"bench.db.`{name}`", batch=f"SELECT {COLUMNS} FROM bench.db.batches WHERE batch = {batch}"))
                maintain()
