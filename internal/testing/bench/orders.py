"""Generates any number of orders, and upserts them as Flink does. A row takes about 35 bytes in Parquet."""
import dataclasses
import tempfile

import duckdb

import spark

CHECKPOINTS = 400  # Together, they update every loaded row once.


def query(first, end, version="0"):
    """Returns the SQL for the orders in a range of IDs. version is an expression of id."""
    return f"""SELECT id, ({version})::INT AS version, (hash(id) % 4999999)::BIGINT AS customer,
        TIMESTAMP '2025-01-01' + to_milliseconds(id * 500 + (hash(id) % 499)::INT) AS ordered_at,
        ['new', 'paid', 'shipped'][1 + (hash(id + version) % 3)::INT] AS status, hash(id + version) % 1000003 / 100 AS amount,
        hex(hash(-id)) || hex(hash(hash(id))) AS payment, 'store-' || hash(id) % 997 AS store FROM range({first}, {end}) t(id)"""


@dataclasses.dataclass
class Upserts:
    """A table in a catalog of the Spark session. Each checkpoint updates a random 0.25% of the loaded rows, and adds 0.05%."""

    table: str
    loaded_rows: int
    checkpoint: int = 0  # the latest that is committed

    def rows(self):
        """Returns the SQL for the rows that the table must have. Their version is the checkpoint that wrote them."""
        added = self.loaded_rows // 2000
        update = f"1 + hash(id) % {CHECKPOINTS}"
        version = f"CASE WHEN id >= {self.loaded_rows} THEN 1 + (id - {self.loaded_rows}) // {added} WHEN {update} <= {self.checkpoint} THEN {update} ELSE 0 END"
        return query(0, self.loaded_rows + self.checkpoint * added, version)

    def load(self, properties):
        """Creates the table, with full-size files in key order."""
        with tempfile.TemporaryDirectory() as scratch:
            duckdb.sql(self.rows()).to_parquet(f"{scratch}/rows.parquet")
            writer = spark.session().read.parquet(scratch).coalesce(1).writeTo(self.table).using("iceberg")
            for key, value in properties.items():
                writer.tableProperty(key, value)
            writer.create()
        spark.set_primary_key(self.table, "id")

    def commit(self, checkpoints):
        """Commits the given number of further checkpoints."""
        with tempfile.TemporaryDirectory() as scratch:
            files = [f"{scratch}/{i}.parquet" for i in range(checkpoints)]
            for file in files:
                self.checkpoint += 1
                duckdb.sql(f"FROM ({self.rows()}) WHERE version = {self.checkpoint}").to_parquet(file)
            spark.upsert(self.table, files, "id")
