"""Generates and caches the input tables.

The name of an input is sfSCALE/KIND. NAME.db is a SQLite catalog that holds the input as db.t. NAME.json is the fingerprint of its rows,
computed from the source data. It is written last, and marks the input as complete.
"""
import json
import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

import duckdb
import pyarrow
import pyarrow.parquet
from pyiceberg.catalog.sql import SqlCatalog
from pyiceberg.io.pyarrow import _dataframe_to_data_files
from pyiceberg.manifest import ManifestContent
from pyiceberg.table import StaticTable

import logs
import real
import rest
import spark
import text

ROOT = Path(os.environ["BENCH_DIR"]).resolve() / "tpch"
CODEC_PROPERTY = "write.parquet.compression-codec"

# A third of TPC-H's customers have no orders, so the last two columns are often null.
NESTED = """
    WITH items AS (SELECT l_orderkey AS o_orderkey, list(l ORDER BY l_linenumber) AS lineitems FROM lineitem l GROUP BY ALL),
    full_orders AS (FROM orders JOIN items USING (o_orderkey)),
    history AS (
        SELECT o_custkey AS c_custkey, max(o_orderdate) AS last_orderdate, list(o ORDER BY o_orderkey) AS orders
        FROM full_orders o GROUP BY ALL)
    FROM customer LEFT JOIN history USING (c_custkey) ORDER BY c_custkey"""

# Each checkpoint inserts 15,000 orders. A fifth of them are updated within the next ten checkpoints.
UPSERTS = """
    WITH inserts AS (SELECT *, (row_number() OVER (ORDER BY o_orderkey) - 1) // 15000 AS batch FROM orders),
    updates AS (
        SELECT * REPLACE ('U' AS o_orderstatus, batch + 1 + o_custkey // 5 % 10 AS batch)
        FROM inserts WHERE o_custkey % 5 = 0)
    FROM inserts UNION ALL FROM updates WHERE batch <= (SELECT max(batch) FROM inserts)"""

# These sizes are for scale factor 1. The logs and the narrow table have about as many bytes and files as lineitem.
LOG_FILES, LOG_ROWS_PER_FILE = 200, 7_000
TINY_ROWS, NARROW_ROWS, TEXT_ROWS, WIDE_ROWS = 3_000_000, 10_000_000, 1_500_000, 200_000
HOUR_ROWS, PARTITIONED_ROWS, ROWS_PER_PARTITION, VECTORS = 1_500_000, 3_000_000, 30_000, 40_000

VECTOR = "list_transform(range(1024), lambda i: (hash(n * 1024 + i) / 1e20 - 0.09)::FLOAT)"

NARROW_COLUMNS = "1767225600000000 + 1000 * n + (hash(n) % 997)::BIGINT AS micros, (hash(n) % 99991)::INT AS sensor, hash(-n) / 1e17 AS reading"

# A third each of the columns are counters, measurements with two decimals, and labels.
WIDE_VALUES = ("(hash(n * 300 + {i}) % 1000)::INT", "hash(n * 300 + {i}) % 100000 / 100", "'label-' || hash(n * 300 + {i}) % 20")
WIDE_COLUMNS = ", ".join(f"{WIDE_VALUES[i % 3].format(i=i)} AS c{i}" for i in range(1, 300))

# The real data sets ignore the scale factor. Repeating their rows would change how well they compress.
REAL_ROWS_PER_FILE = 5_000

# DuckDB ends a row group after this many rows, and writes each of its column chunks as one page.
DUCKDB_ROW_GROUP_ROWS = 122_880


def connect():
    db = duckdb.connect(config={"temp_directory": str(ROOT / "spill")})
    db.execute("SET enable_progress_bar = false")
    return db


def fingerprint(db, query):
    """Returns the row count, a sum of row hashes and each column's value count. Row order does not affect them."""
    return list(db.execute(f"SELECT count(*), sum(hash(hash(*COLUMNS(*)))), count(COLUMNS(*)) FROM ({query})").fetchall()[0])


def open_catalog(file):
    return SqlCatalog("bench", uri=f"sqlite:///{file}")


def metadata_file(catalog_file):
    return open_catalog(catalog_file).load_table("db.t").metadata_location


def local_path(location):
    return "/" + location.removeprefix("file:").lstrip("/")


def data_files(metadata):
    table = StaticTable.from_metadata(metadata)
    manifests = [m for m in table.current_snapshot().manifests(table.io) if m.content == ManifestContent.DATA]
    return [local_path(entry.data_file.file_path) for m in manifests for entry in m.fetch_manifest_entry(table.io)]


class Input:
    """A cached input table. The constructor generates it if necessary."""

    def __init__(self, kind, scale):
        name = f"sf{scale:g}/{kind}"
        self.directory = ROOT / name
        if not (ROOT / f"{name}.json").exists():
            generate(name, kind, scale)

        self.catalog = ROOT / f"{name}.db"
        self.fingerprint = json.loads((ROOT / f"{name}.json").read_text())
        self.metadata = metadata_file(self.catalog)
        self.codec = StaticTable.from_metadata(self.metadata).properties[CODEC_PROPERTY]
        self.files = data_files(self.metadata)
        self.size = sum(map(os.path.getsize, self.files))


def generate(name, kind, scale):
    print(f"generating {ROOT / name}", file=sys.stderr)
    (ROOT / f"{name}.json").unlink(missing_ok=True)
    shutil.rmtree(ROOT / name, ignore_errors=True)
    (ROOT / name).mkdir(parents=True)

    with open_source(scale) as db, tempfile.TemporaryDirectory(dir=ROOT) as scratch:
        match kind:
            case "pyiceberg":
                write_with_pyiceberg(db, name, "FROM lineitem", 30_000)
            case "snappy":
                write_with_pyiceberg(db, name, "FROM lineitem", 30_000, codec="snappy")
            case "tiny":
                write_with_pyiceberg(db, name, f"FROM lineitem LIMIT {round(TINY_ROWS * scale)}", 1_500)
            case "partitions":
                query = f"SELECT *, ((row_number() OVER () - 1) // {ROWS_PER_PARTITION})::INT AS part FROM (FROM lineitem LIMIT {round(PARTITIONED_ROWS * scale)})"
                write_with_pyiceberg(db, name, query, ROWS_PER_PARTITION // 6, partition_by="part")
            case "logs":
                files = round(LOG_FILES * scale)
                db.register("logs", pyarrow.concat_tables(logs.batch(i, LOG_ROWS_PER_FILE, files * LOG_ROWS_PER_FILE) for i in range(files)))
                write_with_pyiceberg(db, name, "FROM logs", LOG_ROWS_PER_FILE)
            case "narrow":
                write_with_pyiceberg(db, name, f"SELECT {NARROW_COLUMNS} FROM range({round(NARROW_ROWS * scale)}) t(n)", 50_000)
            case "wide":
                write_with_pyiceberg(db, name, f"SELECT n AS id, {WIDE_COLUMNS} FROM range({round(WIDE_ROWS * scale)}) t(n)", 2_000)
            case "text":
                db.register("passages", text.rows(round(TEXT_ROWS * scale)))
                write_with_pyiceberg(db, name, "FROM passages", 7_500)
            case "duckdb":
                write_with_duckdb(db, name, "FROM lineitem", DUCKDB_ROW_GROUP_ROWS)
            case "duckdb-text":
                db.register("passages", text.rows(round(TEXT_ROWS * scale)))
                write_with_duckdb(db, name, "FROM passages", DUCKDB_ROW_GROUP_ROWS)
            case "duckdb-inserts":
                insert_with_duckdb(db, name, save(split(db, "FROM lineitem", 60_000), scratch))
            case "duckdb-updates":
                insert_with_duckdb(db, name, save(split(db, "FROM lineitem", 60_000), scratch), updated="l_partkey % 5 = 0")
            case "embeddings":
                rows = f"SELECT n AS id, {VECTOR} AS embedding FROM range({round(VECTORS * scale)}) t(n)"
                insert_with_duckdb(db, name, save(split(db, rows, round(VECTORS * scale) // 20), scratch))
            case "hour":
                rows = round(HOUR_ROWS * scale)
                write_with_spark(db, name, save(split(db, f"FROM lineitem LIMIT {rows}", rows // 60), scratch))
            case "spark":
                write_with_spark(db, name, save(split(db, "FROM lineitem", 11_000), scratch))
            case "spark-deletes":
                write_with_spark(db, name, save(split(db, "FROM lineitem", 11_000), scratch), deleted="l_partkey % 50 = 0")
            case "partitioned":
                sources = save(split(db, "FROM lineitem", 77_000), scratch)
                write_with_spark(db, name, sources, deleted="l_partkey % 50 = 0", partition_by="l_shipmode")
            case "nested":
                write_with_spark(db, name, save(split(db, NESTED, 750), scratch))
            case "upserts":
                write_upserts(db, name, scratch)
            case _:
                db.register("data_set", real.DATA_SETS[kind]())
                write_with_pyiceberg(db, name, "FROM data_set", REAL_ROWS_PER_FILE)


def open_source(scale):
    """Returns a DuckDB connection with views of the TPC-H tables."""
    names, source = ["customer", "orders", "lineitem"], ROOT / f"sf{scale:g}/source"
    if not source.exists():
        partial = source.with_suffix(".partial")
        generator = Path(sys.executable).with_name("tpchgen-cli")
        subprocess.run([generator, "parquet", "-q", "--overwrite", "-s", str(scale), "-T", ",".join(names), "-o", partial], check=True)
        partial.rename(source)

    db = connect()
    for name in names:
        db.execute(f"CREATE VIEW {name} AS FROM '{source}/{name}.parquet'")
    return db


def split(db, query, rows):
    return (pyarrow.table(batch) for batch in db.sql(query).to_arrow_reader(rows))


def save(parts, directory):
    """Writes each part to a file for Spark to read, and returns the paths."""
    paths = []
    for i, part in enumerate(parts):
        paths.append(f"{directory}/{i}.parquet")
        pyarrow.parquet.write_table(part, paths[-1], use_dictionary=False)
    return paths


def create_catalog(file, metadata):
    """Creates a SQLite catalog with the table db.t, which no longer belongs to Spark's Hadoop catalog."""
    Path(local_path(metadata)).with_name("version-hint.text").unlink(missing_ok=True)
    Path(file).unlink(missing_ok=True)
    catalog = open_catalog(file)
    catalog.create_namespace("db")
    catalog.register_table("db.t", metadata)


def publish(name, metadata, expected):
    create_catalog(ROOT / f"{name}.db", metadata)
    (ROOT / f"{name}.json").write_text(json.dumps(expected))


def create_empty(db, name, query, codec="zstd"):
    """Returns a PyIceberg table with the columns of the query."""
    catalog = open_catalog(":memory:")
    catalog.create_namespace("db")

    # Iceberg Java sets this property on new tables. Without it, Spark would write gzip and the other tools zstd.
    properties = {CODEC_PROPERTY: codec}
    schema = db.sql(query).limit(0).to_arrow_table().schema
    return catalog.create_table("db.t", schema, location=f"file://{ROOT / name}", properties=properties)


def write_with_pyiceberg(db, name, query, rows_per_file, partition_by=None, codec="zstd"):
    table = create_empty(db, name, query, codec)
    if partition_by:
        table.update_spec().add_identity(partition_by).commit()

    # This is the writer behind Table.append, without the cost of thousands of commits.
    with table.transaction() as transaction, transaction.update_snapshot().fast_append() as append:
        for part in split(db, query, rows_per_file):
            for file in _dataframe_to_data_files(table.metadata, part, table.io):
                append.append_data_file(file)
    publish(name, table.metadata_location, fingerprint(db, query))


def write_with_duckdb(db, name, query, rows_per_file):
    """Writes the files with DuckDB's defaults, which include snappy, and adds them to a table whose codec is zstd."""
    table, writer, paths = create_empty(db, name, query), connect(), []
    field_ids = {field.name: field.field_id for field in table.schema().fields}
    (ROOT / name / "data").mkdir()
    for i, part in enumerate(split(db, query, rows_per_file)):
        paths.append(f"{ROOT / name}/data/{i:05}.parquet")
        writer.register("part", part)
        writer.execute(f"COPY part TO '{paths[-1]}' (FORMAT parquet, FIELD_IDS {field_ids})")

    table.add_files([f"file://{path}" for path in paths])
    publish(name, table.metadata_location, fingerprint(db, query))


def insert_with_duckdb(db, name, sources, updated=None):
    """Inserts each source with DuckDB's Iceberg extension, and then updates the rows of TPC-H that match the condition updated."""
    catalog, query = ROOT / f"{name}.db", f"FROM read_parquet({sources})"
    create_catalog(catalog, create_empty(db, name, query).metadata_location)
    statements = [f"INSERT INTO lake.db.t FROM '{source}'" for source in sources]
    if updated:
        statements.append(f"UPDATE lake.db.t SET l_linestatus = 'U' WHERE {updated}")
        query = f"SELECT * REPLACE (if({updated}, 'U', l_linestatus) AS l_linestatus) {query}"
    with rest.serve(catalog) as uri:
        subprocess.run(rest.duckdb_command(uri, *statements), stdout=subprocess.DEVNULL, check=True)
    publish(name, metadata_file(catalog), fingerprint(db, query))


def write_with_spark(db, name, sources, deleted=None, partition_by=None):
    """Writes a table, and then deletes the rows that match the condition deleted."""
    table, query = spark.new_catalog(ROOT / name) + ".db.t", f"FROM read_parquet({sources})"
    spark.create(table, sources, partition_by=partition_by)
    if deleted:
        spark.delete(table, deleted)
        query += f" WHERE NOT ({deleted})"
    publish(name, spark.metadata_file(table), fingerprint(db, query))


def write_upserts(db, name, scratch):
    db.execute(f"CREATE TABLE changes AS {UPSERTS}")
    (last,) = db.execute("SELECT max(batch) FROM changes").fetchall()[0]
    rows = "SELECT * EXCLUDE (batch) FROM changes"
    checkpoints = save((db.sql(f"{rows} WHERE batch = {i} ORDER BY o_orderkey").to_arrow_table() for i in range(last + 1)), scratch)

    table = spark.new_catalog(ROOT / name) + ".db.t"
    spark.create_upserts(table, checkpoints, "o_orderkey")
    publish(name, spark.metadata_file(table), fingerprint(db, f"{rows} QUALIFY batch = max(batch) OVER (PARTITION BY o_orderkey)"))
