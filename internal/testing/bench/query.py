"""Usage: query.py ADDRESS METADATA_FILE

Prints the row count and ID sum of a table in the benchmark's bucket, and the seconds that DuckDB's Iceberg
extension takes to compute them. The extension needs another Python environment than the benchmarks.
"""
import importlib.resources
import os
import sys
import time

import duckdb


def connect():
    db = duckdb.connect()
    for name in ("httpfs", "avro", "iceberg"):
        package = importlib.resources.files("duckdb_extension_" + name)
        db.execute(f"LOAD '{next(package.glob(f'extensions/*/{name}.duckdb_extension'))}'")
    return db


def use_store(db, address):
    db.execute(f"""CREATE OR REPLACE SECRET (TYPE s3, KEY_ID '{os.environ["AWS_ACCESS_KEY_ID"]}', SECRET '{os.environ["AWS_SECRET_ACCESS_KEY"]}',
        ENDPOINT '{address}', URL_STYLE 'path', USE_SSL false)""")


def timed_query(address, metadata):
    with connect() as db:  # A new database has no cached files.
        use_store(db, address)
        start = time.perf_counter()
        (result,) = db.execute(f"SELECT count(*), sum(id) FROM iceberg_scan('{metadata}')").fetchall()
        return time.perf_counter() - start, *result


if __name__ == "__main__":
    seconds, count, total = min(timed_query(*sys.argv[1:]) for _ in range(3))
    print(count, total, seconds)
