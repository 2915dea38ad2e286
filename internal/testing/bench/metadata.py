"""Measures commands on tables with millions of manifest entries. Run it with `make bench NAME=metadata`."""
import itertools
import json
import os
import subprocess

import harness
import rows
import synthetic
from console import select
from harness import expect

WIDTH, MANIFEST_ENTRIES, FILES_PER_PARTITION, DELETED_FILES = 12, 5000, 100, 100
WORKER_FILES, ROWS_PER_FILE = 10, 100
WORKER_ROWS = rows.query(WORKER_FILES * ROWS_PER_FILE, 1)
MEMORY = ("--memory", "1GiB")
SIZES = (50_000, 500_000, 5_000_000)
LAYOUTS = ("clustered", "scattered", "unpartitioned")


def write_manifests(table, files, on_disk=False):
    while batch := list(itertools.islice(files, MANIFEST_ENTRIES)):
        if on_disk:
            for file in batch:
                table.write(file.path, size=file.size)
        yield table.manifest(batch)


def generate(source, layout, entries, on_disk):
    table = synthetic.Table(source.directory / "t", WIDTH, partitioned=layout != "unpartitioned")
    count = max(1, entries // FILES_PER_PARTITION)
    # With a prime stride, every manifest spans the whole range of partitions.
    partitions = (i * 7919 % count if layout == "scattered" else i // FILES_PER_PARTITION for i in range(entries))

    # Expiration has to establish that no remaining manifest refers to these files.
    deleted = list(table.imaginary_files((i * count // DELETED_FILES for i in range(DELETED_FILES)), 4 << 20))
    for file in deleted:
        table.write(file.path)
    first = table.manifest(deleted)
    table.commit([first])

    live = list(write_manifests(table, table.imaginary_files(partitions, 4 << 20), on_disk))
    table.commit([first, *live])
    table.commit([*live, table.manifest(deleted, synthetic.DELETED, [1] * len(deleted))], "delete")
    table.register(source)


def generate_worker(source, entries):
    """Writes a table in which only the first partition needs compaction."""
    table = synthetic.Table(source.directory / "t", WIDTH)
    small = table.parquet_files(WORKER_ROWS, ROWS_PER_FILE)
    large = table.imaginary_files((1 + i // FILES_PER_PARTITION for i in range(entries - WORKER_FILES)), 512 << 20)
    table.commit(list(write_manifests(table, itertools.chain(small, large))))
    table.register(source)


def data_files_on_disk(source):
    return {str(path) for path in source.directory.glob("t/data/**/*.parquet")}


def inspect(row, source, entries):
    (table,) = harness.reported_tables(row.compactor(source, "inspect", *MEMORY, "db.t"))
    expect("data files", table["data"]["files"], entries)
    (step,) = (step for step in table["steps"] if step["step"] == "compact")
    expect("compaction is due and possible", step["due"] and not step["fails"], True)
    return "all files counted"


def idle(row, source, entries):
    # With these sizes, no data file and no manifest is small.
    (source.directory / "compactor.yaml").write_text("defaults: {compact: {target_file_size: 4MiB}, manifests: {target_size: 64KiB}}\n")
    (table,) = harness.reported_tables(row.compactor(source, "run", *MEMORY, "db.t"))
    expect("status", table["status"], "nothing-to-do")
    expect("data files", table["steps"][0]["before"]["files"], entries)
    return "all files counted"


def plan(row, source, entries):
    with row.compactor(source, "tasks", *MEMORY, "db.t").open() as output:
        tasks = [json.loads(line)["files"] for line in output]
    # Bin packing may leave a remainder that is too small to rewrite.
    if not 0.999 * entries <= sum(tasks) <= entries:
        raise harness.Failure(f"{sum(tasks):,} files planned")
    return f"{sum(tasks):,} files in {len(tasks):,} groups"


def java(row, source, entries):
    subprocess.run(["javac", "-J-XX:TieredStopAtLevel=1", "-proc:none", "-d", source.directory, harness.HERE / "PlanFiles.java"], check=True)
    output = row.run(source, "java", ["java", "-Xmx1g", "-cp", ".:" + os.environ["CLASSPATH"], "PlanFiles", source.metadata_file()])
    expect("data files", int(output.read_text()), entries)
    return "all files counted"


def manifests(row, source, entries):
    before = len(source.manifests())
    row.compactor(source, "manifests", *MEMORY, "db.t")
    after = len(source.manifests())
    expect("data files", source.count_files(), entries)
    expect("fewer manifests", after < before, True)
    return f"{before:,} manifests merged into {after:,}"


def expire(row, source, entries):
    row.compactor(source, "expire", "--use-trash=false", *MEMORY, "db.t")
    expect("snapshots", len(source.metadata()["snapshots"]), 1)
    expect("data files", source.count_files(), entries)
    expect("data files on disk", len(data_files_on_disk(source)), entries)
    return f"{DELETED_FILES} data files deleted"


def worker(row, source):
    inputs = data_files_on_disk(source)
    tasks = harness.Row().compactor(source, "tasks", "db.t")
    row.compactor(source, "work", *MEMORY, stdin=tasks)
    outputs = data_files_on_disk(source) - inputs
    expect("output files", len(outputs), 1)
    rows.check_files(source, outputs, WORKER_ROWS)
    return "exact rows"


JOBS = {
    "inspect": ("`inspect`", inspect),
    "idle": ("`run` with nothing to do", idle),
    "plan": ("Compaction plan (`tasks`)", plan),
    "java": ("Iceberg Java's `planFiles`", java),
    "manifests": ("`manifests`", manifests),
    "expire": ("`expire`", expire),
}


def main():
    selected, layouts = select("BENCH_JOBS", [*JOBS, "worker"]), select("BENCH_LAYOUTS", LAYOUTS, default="clustered")
    jobs = [JOBS[name] for name in selected if name != "worker"]
    report = harness.Report(["Job", "Layout", "Entries"])

    for layout, (title, job) in itertools.product(layouts, jobs):
        on_disk = job is expire  # Expiration confirms that the live files exist, and millions could exhaust the inodes.
        for entries in harness.sizes(*(SIZES[:-1] if on_disk else SIZES)):
            source = harness.Input(f"{layout}-{entries}{'-on-disk' if on_disk else ''}", generate, layout, entries, on_disk)
            report.add([title, layout, f"{entries:,}"], job, source, entries)

    if "worker" in selected:
        for entries in harness.sizes(1000, 1_000_000):
            source = harness.Input(f"worker-{entries}", generate_worker, entries)
            report.add([f"`work` on {WORKER_FILES} files", "clustered", f"{entries:,}"], worker, source)
    report.finish()


if __name__ == "__main__":
    main()
