"""Usage: query.py ADDRESS METADATA_FILE

Prints the row count and ID sum of a table in the benchmark's bucket, and the seconds that DuckDB's Iceberg
extension takes to compute them. The extension needs another Python environment than the benchmarks.
"""
import importlib.resources
import os
import sys
import time

import duckdb

address, metadata = sys.argv[1:]


def timed_query():
    with duckdb.connect() as db:  # A new database has no cached files.
        for name in ("httpfs", "avro", "iceberg"):
            package = importlib.resources.files("duckdb_extension_" + name)
            db.execute(f"LOAD '{next(package.glob(f'extensions/*/{name}.duckdb_extension'))}'")
        db.execute(f"""CREATE SECRET (TYPE s3, KEY_ID '{os.environ["AWS_ACCESS_KEY_ID"]}', SECRET '{os.environ["AWS_SECRET_ACCESS_KEY"]}',
            ENDPOINT '{address}', URL_STYLE 'path', USE_SSL false)""")
        start = time.perf_counter()
        (result,) = db.execute(f"SELECT count(*), sum(id) FROM iceberg_scan('{metadata}')").fetchall()
        return time.perf_counter() - start, *result


seconds, count, total = min(timed_query() for _ in range(3))
print(count, total, seconds)
