"""Usage: merge.py FILE_LIST OUTPUT CODEC [SORT_COLUMN]

Merges Parquet files into one file with Polars. Prints the CPU and wall seconds, excluding startup and imports.
"""
import pathlib
import sys
import time

import polars

file_list, output, codec, *order = sys.argv[1:]
files = pathlib.Path(file_list).read_text().splitlines()

cpu, wall = time.process_time(), time.perf_counter()
rows = polars.scan_parquet(files)
(rows.sort(order) if order else rows).sink_parquet(output, compression=codec)
print(time.process_time() - cpu, time.perf_counter() - wall)
