"""Usage: merge.py DuckDB|Polars FILE_LIST OUTPUT [SORT_COLUMN]

Merges Parquet files into one zstd file. Prints the CPU and wall seconds, excluding startup and imports.
"""
import pathlib
import sys
import time

tool, file_list, output, *order = sys.argv[1:]
files = pathlib.Path(file_list).read_text().splitlines()

if tool == "DuckDB":
    import duckdb

    db = duckdb.connect(config={"temp_directory": output + ".tmp"})
    db.execute("SET enable_progress_bar = false")

    def merge():
        order_by = f"ORDER BY {order[0]}" if order else ""
        db.execute(f"COPY (FROM read_parquet({files}) {order_by}) TO '{output}' (FORMAT parquet, COMPRESSION zstd)")

else:
    import polars

    def merge():
        rows = polars.scan_parquet(files)
        (rows.sort(order) if order else rows).sink_parquet(output, compression="zstd")


cpu, wall = time.process_time(), time.perf_counter()
merge()
print(time.process_time() - cpu, time.perf_counter() - wall)
