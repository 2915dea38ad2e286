"""Measures cleanup of tables with many schemas or snapshots. Run it with `make bench NAME=history`."""
import os

import harness
import synthetic
from console import select
from harness import expect

WIDTH, ORPHANS, RETAINED = 500, 100, 100
MERGE_COUNT = 100  # The default of commit.manifest.min-count-to-merge.


def append_files(table, count, evolve_schema=False):
    """Commits one sparse file at a time and merges manifests periodically."""
    files, manifests = [], []
    for file in table.imaginary_files((i // 1000 for i in range(count)), 4 << 20):
        if evolve_schema and files:
            table.replace_last_column()
        if len(manifests) == MERGE_COUNT:
            manifests = [table.manifest(files, synthetic.EXISTING, range(1, table.sequence))]

        table.write(file.path, size=file.size)
        files.append(file)
        manifests.append(table.manifest([file]))
        table.commit(manifests)


def generate_schemas(source, count):
    table = synthetic.Table(source.directory / "t", WIDTH)
    append_files(table, count, evolve_schema=True)
    table.register(source)


def generate_snapshots(source, count):
    table = synthetic.Table(source.directory / "t")
    append_files(table, count)
    for i in range(ORPHANS):
        table.write(f"data/part=0/orphan-{i}.parquet")
    table.register(source)


def file_names(source):
    return {name for _, _, names in os.walk(source.directory / "t") for name in names}


def schemas(row, source, count):
    row.compactor(source, "expire", "--clean-expired-metadata", "db.t")
    expect("schemas", len(source.metadata()["schemas"]), 1)
    expect("data files", source.count_files(), count)
    return f"{count - 1:,} schemas removed"


def expire(row, source, count):
    before = file_names(source)
    row.compactor(source, "expire", "--use-trash=false", "--retain-last", str(RETAINED), "db.t")
    deleted = before - file_names(source)
    expect("snapshots", len(source.metadata()["snapshots"]), RETAINED)
    expect("deleted manifest lists", sum(name.startswith("snap-") for name in deleted), count - RETAINED)
    expect("deleted data files", sum(name.endswith(".parquet") for name in deleted), 0)
    expect("data files", source.count_files(), count)
    return f"{len(deleted):,} files deleted"


def orphans(row, source, count):
    before = file_names(source)
    row.compactor(source, "orphans", "--grace-period", "0", "db.t")
    deleted = before - file_names(source)
    expect("deleted orphans", sum(name.startswith("orphan-") for name in deleted), ORPHANS)
    expect("deleted files", len(deleted), ORPHANS)
    return f"{ORPHANS} of {len(before):,} files deleted"


INPUTS = {"schemas": (generate_schemas, 20, 1000), "snapshots": (generate_snapshots, 20_000)}
JOBS = {
    "schemas": ("`expire --clean-expired-metadata`", schemas, "schemas"),
    "expire": (f"`expire --retain-last {RETAINED}`", expire, "snapshots"),
    "orphans": ("`orphans`", orphans, "snapshots"),
}


def main():
    selected = [JOBS[name] for name in select("BENCH_JOBS", JOBS)]
    report = harness.Report(["Job", "History"])
    for title, job, kind in selected:
        generate, *default_sizes = INPUTS[kind]
        for count in harness.sizes(*default_sizes):
            report.add([title, f"{count:,} {kind}"], job, harness.Input(f"{kind}-{count}", generate, count), count)
    report.finish()


if __name__ == "__main__":
    main()
