"""Usage: duck_lake.py CATALOG_URI SQL...

Runs statements in DuckDB, with a REST catalog attached as "lake". For each, it prints a line with the CPU and wall seconds. They exclude
startup and the loading of the extensions and the catalog.
"""
import sys
import time

import query

uri, *statements = sys.argv[1:]
db = query.connect()
db.execute("SET enable_progress_bar = false")
db.execute(f"ATTACH '' AS lake (TYPE iceberg, ENDPOINT '{uri}', AUTHORIZATION_TYPE 'none', READ_ONLY false)")
db.execute("SHOW ALL TABLES").fetchall()

for statement in statements:
    cpu, wall = time.process_time(), time.perf_counter()
    db.execute(statement).fetchall()
    print(time.process_time() - cpu, time.perf_counter() - wall)
