"""What PyIceberg and DuckDB do and see in TestUnattended_NinetyDays. Both use their default settings."""
import datetime

import pyarrow as pa
from pyiceberg.catalog import load_catalog
from pyiceberg.manifest import DataFileContent

SCHEMA = pa.schema([("id", pa.int64()), ("value", pa.int64())])
TIME = pa.field("at", pa.timestamp("us", "UTC"))


def to_arrow(rows):
    return pa.table([[int(key) for key in rows], list(rows.values())], schema=SCHEMA)


def object_key(path):
    return path.split("/", 3)[3]


class Lake:
    def __init__(self, catalog, duck):
        self.catalog = catalog
        self.duck = duck
        self.snapshot_files = {}  # By manifest list, which never changes.

    def create(self, engine, name):
        self.catalog.create_namespace_if_not_exists(name.split(".")[0])
        if engine == "DuckDB":
            self.duck.execute(f"CREATE TABLE lake.{name} (id BIGINT, value BIGINT)")
        else:
            self.catalog.create_table(name, SCHEMA)

    def create_daily(self, name: str) -> None:
        """Creates a table that is partitioned by a further column, which has one value for each day."""
        self.catalog.create_namespace_if_not_exists(name.split(".")[0])
        with self.catalog.create_table(name, SCHEMA.append(TIME)).update_spec() as spec:
            spec.add_identity(TIME.name)

    def append_on(self, name: str, rows: dict[str, int], date: str) -> None:
        times = [datetime.datetime.fromisoformat(f"{date}T23:59:59Z")] * len(rows)
        self.catalog.load_table(name).append(to_arrow(rows).append_column(TIME, [times]))

    def rename(self, engine, name, new_name):
        if engine == "DuckDB":
            self.duck.execute(f"ALTER TABLE lake.{name} RENAME TO {new_name.split('.')[1]}")
        else:
            self.catalog.rename_table(name, new_name)

    def drop(self, engine, name):
        if engine == "DuckDB":
            self.duck.execute(f"DROP TABLE lake.{name}")
        else:
            self.catalog.drop_table(name)

    def write(self, engine, name, operation, rows):
        batch = to_arrow(rows)
        if engine == "DuckDB":
            self.duck.register("batch", batch)
            self.duck.execute({
                "append": f"INSERT INTO lake.{name} FROM batch",
                "overwrite": f"BEGIN; DELETE FROM lake.{name}; INSERT INTO lake.{name} FROM batch; COMMIT",
                "upsert": f"MERGE INTO lake.{name} USING batch USING (id) WHEN MATCHED THEN UPDATE WHEN NOT MATCHED THEN INSERT",
            }[operation])
        elif operation == "upsert":
            self.catalog.load_table(name).upsert(batch, join_cols=["id"])
        else:
            getattr(self.catalog.load_table(name), operation)(batch)

    def delete(self, name: str, row_id: int) -> None:
        """Deletes a row with DuckDB, which writes a position delete."""
        self.duck.execute(f"DELETE FROM lake.{name} WHERE id = {row_id}")

    def expire(self, name):
        """Expires all snapshots but the current one. PyIceberg deletes no files."""
        table = self.catalog.load_table(name)
        ids = [s.snapshot_id for s in table.snapshots() if s != table.current_snapshot()]
        table.maintenance.expire_snapshots().by_ids(ids).commit()

    def fail_commit(self, name):
        """Writes all files of an append, including the metadata file, but does not update the lake's catalog."""
        other = load_catalog("other", **{**self.catalog.properties, "type": "sql", "uri": "sqlite:///:memory:"})
        other.create_namespace(name.split(".")[0])
        other.register_table(name, self.catalog.load_table(name).metadata_location).append(to_arrow({-1: -1}))

    def rows(self, engine, name):
        if engine == "DuckDB":
            return self.duck.execute(f"SELECT id, value FROM lake.{name}").fetchall()
        return [(row["id"], row["value"]) for row in self.catalog.load_table(name).scan().to_arrow().to_pylist()]

    def view(self, name):
        """Returns a tableView."""
        table = self.catalog.load_table(name)
        metadata = table.metadata
        files = {table.metadata_location}
        files.update(entry.metadata_file for entry in metadata.metadata_log)
        files.update(s.statistics_path for s in metadata.statistics + metadata.partition_statistics)
        for snapshot in metadata.snapshots:
            files.update(self.files(table, snapshot))
        live = {table.metadata_location: "metadata file", **self.files(table, table.current_snapshot())}
        return {
            "UUID": metadata.table_uuid,
            "Prefix": object_key(metadata.location) + "/",
            "Head": metadata.current_snapshot_id,
            "Snapshots": [s.snapshot_id for s in metadata.snapshots],
            "Files": [object_key(path) for path in files],
            "LiveFiles": [object_key(path) for path in live],
            "LiveFile": {kind: object_key(path) for path, kind in live.items()},
        }

    def files(self, table, snapshot):
        """Returns the kind of each file that a snapshot needs, by path."""
        if snapshot.manifest_list not in self.snapshot_files:
            files = {snapshot.manifest_list: "manifest list"}
            for manifest in snapshot.manifests(table.io):
                files[manifest.manifest_path] = "manifest"
                for entry in manifest.fetch_manifest_entry(table.io):
                    file = entry.data_file
                    files[file.file_path] = "data file" if file.content == DataFileContent.DATA else "delete file"
            self.snapshot_files[snapshot.manifest_list] = files
        return self.snapshot_files[snapshot.manifest_list]
