"""Prints the rows of Parquet files, one per line: parquet_readers.py velox|fastparquet FILTER FILE...

Each read gets its own process, because Velox crashes on pages that it does not support. Only Velox applies the filter.
"""
import ctypes
import os
import sys


def velox(condition, path):
    from pyvelox.file import PARQUET
    from pyvelox.plan_builder import PlanBuilder
    from pyvelox.runner import LocalRunner

    file = PARQUET(path)
    plan = PlanBuilder().table_scan(output_schema=file.get_schema(), remaining_filter=condition, input_files=[file])
    # JSON avoids the Arrow export, which crashes on lists.
    plan.project(["json_format(cast(row_constructor(id, name, note, tags, attributes, point) as json))"])
    runner = LocalRunner(plan.get_plan_node())
    for batch in runner.execute():
        for i in range(batch.size()):
            print(batch[i])


def register_velox():
    import pyarrow  # noqa: F401 (Loads libraries that Velox is linked against.)
    import pyvelox.runner

    # PyVelox has no binding for facebook::velox::parquet::registerParquetReaderFactory().
    library = ctypes.CDLL(os.path.join(os.path.dirname(pyvelox.__file__), "libvelox.so"))
    library._ZN8facebook5velox7parquet28registerParquetReaderFactoryEv()
    pyvelox.runner.register_hive()


def fastparquet(path):
    from fastparquet import ParquetFile

    print(ParquetFile(path).to_pandas().to_json(orient="records", lines=True), end="")


reader, condition, *paths = sys.argv[1:]
if reader == "velox":
    register_velox()
for path in paths:
    velox(condition, path) if reader == "velox" else fastparquet(path)
