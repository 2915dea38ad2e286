"""Serves a SQLite catalog through Iceberg's reference REST server, for DuckDB, which cannot open it directly."""
import contextlib
import os
import sqlite3
import subprocess
from collections.abc import Iterator
from pathlib import Path

import harness
import s3

LAUNCHER = harness.HERE.parent / "testenv" / "reference" / "Launcher.java"
DUCKDB_COMPACTION = "CALL iceberg_rewrite_data_files('lake.db.t')"


def rename_catalog(file: str | Path, name: str) -> None:
    with contextlib.closing(sqlite3.connect(file, isolation_level=None)) as db:
        for table in ("iceberg_tables", "iceberg_namespace_properties"):
            db.execute(f"UPDATE {table} SET catalog_name = ?", [name])


@contextlib.contextmanager
def serve(file: str | Path) -> Iterator[str]:
    """Yields the server's URI. Until the server stops, the catalog in the file has another name."""
    port = s3.free_port()
    rename_catalog(file, "reference")
    command = ["java", "-Xmx512m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "--enable-native-access=ALL-UNNAMED", "--sun-misc-unsafe-memory-access=allow",
               "-Dorg.slf4j.simpleLogger.defaultLogLevel=off", f"-Dport={port}",
               str(LAUNCHER), f"uri=jdbc:sqlite:{file}", "jdbc.schema-version=V1", "clients=1", f"warehouse={Path(file).parent}"]
    with subprocess.Popen(command) as server:
        try:
            s3.await_ready(server, f"http://127.0.0.1:{port}/v1/namespaces")
            yield f"http://127.0.0.1:{port}"
        finally:
            server.kill()
    rename_catalog(file, "bench")


def duckdb_command(uri: str, *statements: str) -> list[str]:
    """Returns the command that runs duck_lake.py. DuckDB would send even local requests through a proxy."""
    return ["env", "-u", "http_proxy", "-u", "HTTP_PROXY", os.environ["BENCH_DUCKDB_PYTHON"], "-B", str(harness.HERE / "duck_lake.py"), uri, *statements]
