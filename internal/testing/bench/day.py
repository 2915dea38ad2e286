"""Maintains a growing partition for a day, with each tool running every hour. Run it with `make bench NAME=day`.

docs/performance.md describes the method.
"""
import contextlib
import dataclasses
import json
import os
import statistics
import tempfile
from pathlib import Path

from pyiceberg.catalog.rest import RestCatalog
from pyiceberg.table import Table

import harness
import rest
import tables
import tools
from console import print_header, print_row

HOURS, FILES_PER_HOUR, HOUR_MS = 24, 12, 3_600_000
SCALE = harness.sizes(100)[0] / 100  # For development, BENCH_SIZES shrinks the input to a percentage.
ROWS_PER_FILE = round(6_000_000 * SCALE) // (HOURS * FILES_PER_HOUR)
ROWS = f"FROM lineitem LIMIT {HOURS * FILES_PER_HOUR * ROWS_PER_FILE}"

# An aggregation over most rows, a selective scan and a lookup.
QUERIES = (
    "SELECT l_returnflag, l_linestatus, sum(l_quantity), sum(l_extendedprice * (1 - l_discount)), count(*) FROM lake.db.t GROUP BY ALL",
    "SELECT sum(l_extendedprice * l_discount) FROM lake.db.t WHERE year(l_shipdate) = 1994 AND l_discount BETWEEN 0.05 AND 0.07 AND l_quantity < 24",
    "FROM lake.db.t WHERE l_orderkey = 12345",
)
QUERY_RUNS = 9


@dataclasses.dataclass
class Day:
    """The table of one tool, and what its runs have cost so far."""

    tool: str
    directory: str
    uri: str
    cpu: float = 0
    written_bytes: int = 0

    def table(self) -> Table:
        return RestCatalog("bench", uri=self.uri).load_table("db.t")

    def data_files(self) -> list[str]:
        return list(tables.data_files(self.table().metadata_location))

    def pass_an_hour(self) -> None:
        """Makes the table's history an hour older."""
        path = Path(tables.local_path(self.table().metadata_location))
        metadata = json.loads(path.read_text())
        for item in metadata.get("snapshots", []) + metadata.get("snapshot-log", []) + metadata.get("metadata-log", []):
            item["timestamp-ms"] -= HOUR_MS
        path.write_text(json.dumps(metadata))
        path.with_name(f".{path.name}.crc").unlink(missing_ok=True)  # Hadoop's checksum would no longer match.

    def maintain(self) -> None:
        before = set(self.data_files())
        if self.tool == "DuckDB":
            _, times = tools.measure(rest.duckdb_command(self.uri, rest.DUCKDB_COMPACTION), self.directory)
            self.cpu += float(times.split()[0])
        else:
            usage, _ = tools.measure([harness.COMPACTOR, "run", "--catalog-uri", self.uri, "--quiet", "db.t"], self.directory)
            self.cpu += usage.cpu
        self.written_bytes += sum(map(os.path.getsize, set(self.data_files()) - before))

    def query_seconds(self) -> float:
        """Returns DuckDB's CPU time for all queries. The first execution of each only warms up."""
        _, times = tools.measure(rest.duckdb_command(self.uri, *QUERIES, *QUERIES), self.directory)
        return sum(float(line.split()[0]) for line in times.splitlines()[len(QUERIES):])


def main() -> None:
    with tables.open_source(SCALE) as db, contextlib.ExitStack() as stack:
        days = []
        for tool in ("compactor", "DuckDB"):
            directory = stack.enter_context(tempfile.TemporaryDirectory(dir=tables.ROOT))
            tables.create_catalog(f"{directory}/catalog.db", tables.create_empty(db, f"{Path(directory).name}/t", ROWS).metadata_location)
            days.append(Day(tool, directory, stack.enter_context(rest.serve(f"{directory}/catalog.db"))))

        # The tools take turns, so that a slow period affects both.
        source = db.sql(ROWS).to_arrow_table()
        for hour in range(HOURS):
            for day in days:
                day.pass_an_hour()
                table = day.table()
                for file in range(hour * FILES_PER_HOUR, (hour + 1) * FILES_PER_HOUR):
                    table.append(source.slice(file * ROWS_PER_FILE, ROWS_PER_FILE))
                day.maintain()

        for day in days:
            harness.expect(f"rows after {day.tool}", tables.fingerprint(db, f"FROM read_parquet({day.data_files()})"), tables.fingerprint(db, ROWS))
        samples = zip(*([day.query_seconds() for day in days] for _ in range(QUERY_RUNS)), strict=True)

        print_header("Tool", "CPU s of all runs", "MB written", "Files at the end", "CPU s of the queries")
        for day, seconds in zip(days, samples, strict=True):
            print_row(day.tool, f"{day.cpu:.1f}", f"{day.written_bytes / 1e6:,.0f}", str(len(day.data_files())), f"{statistics.median(seconds):.2f}")


if __name__ == "__main__":
    main()
