"""Usage: read_orders.py CPU_LIMIT

Queries TPC-H orders with DuckDB's Iceberg extension. Reader in queries.py describes the protocol.
"""
import resource
import signal
import sys

import query


def cpu_seconds():
    """Replaces time.process_time, which Linux updates less often while a CPU timer is set."""
    usage = resource.getrusage(resource.RUSAGE_SELF)
    return usage.ru_utime + usage.ru_stime


db = query.connect()
db.execute("SET enable_progress_bar = false")
db.execute("SET enable_external_file_cache = false")  # With it, DuckDB 1.5.5 can mix up the deletion vectors of a Puffin file.

for line in sys.stdin:
    address, metadata, filter_name, value = line.split()
    query.use_store(db, address)

    signal.setitimer(signal.ITIMER_PROF, float(sys.argv[1]))
    start = cpu_seconds()
    if filter_name == "o_orderkey":
        rows = db.execute(f"SELECT o_totalprice, * FROM iceberg_scan('{metadata}') WHERE o_orderkey = '{value}'").fetchall()
        count, total = len(rows), sum(row[0] for row in rows)
    else:
        operator = ">=" if filter_name == "since" else "="
        ((count, total),) = db.execute(f"SELECT count(*), sum(o_totalprice) FROM iceberg_scan('{metadata}') WHERE o_orderdate {operator} '{value}'").fetchall()
    print(count, total, cpu_seconds() - start, flush=True)
