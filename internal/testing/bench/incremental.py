"""Measures the metadata cost of a run that finds five new files. Run it with `make bench NAME=incremental`."""
import collections
import itertools

import pyarrow.fs
from pyiceberg.transforms import BucketTransform
from pyiceberg.types import IntegerType

import arrivals
import harness
import rows
import s3
import synthetic
from console import print_header, print_row, select
from harness import expect

WIDTH, FILES_PER_PARTITION, BUCKETS, ROWS_PER_FILE = 12, 100, 64, 100
MANIFEST_ENTRIES = 30_000  # They nearly fill the default target size.
RUNS, TABLES, ACTIVE_TABLES, SNAPSHOTS = 6, 1000, 10, 4300
# The partition of a value of the first column.
LAYOUTS = {"partitioned": lambda part: part, "bucketed": BucketTransform(BUCKETS).transform(IntegerType()), "unpartitioned": lambda part: 0}
Cost = collections.namedtuple("Cost", "cpu requests read written")


def new_table(source, layout, name="t"):
    return synthetic.Table(s3.staging(source) / name, WIDTH, layout != "unpartitioned", f"s3://{s3.BUCKET}/{name}",
                           f"bucket[{BUCKETS}]" if layout == "bucketed" else "identity")


def write_manifests(table, files, kind=synthetic.DATA):
    return [table.manifest(files[i:i + MANIFEST_ENTRIES], kind=kind) for i in range(0, len(files), MANIFEST_ENTRIES)]


def generate_table(source, layout, has_deletes, count, snapshots):
    """The first partitions end in a small file, which shares its manifest with large files. A tenth of those has deletes."""
    table, partition_of = new_table(source, layout), LAYOUTS[layout]
    large = list(table.imaginary_files((i // FILES_PER_PARTITION for i in range(count)), 512 << 20, partition_of))
    small = {file.partition: file for file in table.parquet_files(rows.query(RUNS * ROWS_PER_FILE, RUNS), ROWS_PER_FILE, partition_of)}
    manifests = write_manifests(table, [*small.values(), *large])
    if has_deletes:
        manifests += write_manifests(table, list(table.imaginary_deletes(large[::10])), synthetic.POSITION_DELETES)
    for _ in range(snapshots):
        table.commit(manifests)
    table.register(source)
    s3.upload(source)


def generate_catalog(source):
    for i, layout in zip(range(TABLES), itertools.cycle(LAYOUTS)):
        table = new_table(source, layout, f"t{i}")
        (file,) = table.parquet_files(rows.query(ROWS_PER_FILE, 1), ROWS_PER_FILE, LAYOUTS[layout])
        table.commit([table.manifest([file])])
        table.register(source, f"t{i}")
    s3.upload(source)


def measure(source, active, runs, **env):
    """Yields the Cost of each run. Before each, the active tables receive late rows in another partition."""
    with s3.minio(source) as address:
        catalog, bucket = source.open_catalog(**source.io.properties), source.io.fs_by_scheme("s3", None)

        def objects():
            listings = (bucket.get_file_info(pyarrow.fs.FileSelector(f"{s3.BUCKET}/{name}", recursive=True)) for name in active)
            return {(file.path, file.mtime, file.size) for listing in listings for file in listing if file.is_file}

        for run in range(runs):
            for name in active:
                arrivals.append(catalog.load_table(f"db.{name}"), 1000 * (run + 1), ROWS_PER_FILE, part=run)
            before = objects()
            with s3.Proxy(address) as proxy:
                row = harness.Row(env=s3.client_env(proxy.url) | env)
                tables = harness.reported_tables(row.compactor(source, "run", "--all", "--memory", "1536MiB"))
                counters = proxy.counters()
            merged = [table for table in tables if table["steps"][0]["rewritten"]["files_in"] >= arrivals.FILES_PER_COMMIT]
            expect("compacted tables", len(merged), len(active))
            yield Cost(row.cpu, counters["requests"], counters["bytes"], sum(size for *_, size in objects() - before))


def print_costs(title, costs):
    """The second run reads the manifests that the first has written, so it is shown separately."""
    first, second, *later = costs
    worst = Cost(*map(max, zip(*later)))
    formats = Cost(lambda s: f"{s:.2f}", lambda n: f"{n:,}", lambda n: f"{n / 1e6:.2f}", lambda n: f"{n / 1e3:,.0f}")
    print_row(title, *(" / ".join(map(show, values)) for show, *values in zip(formats, first, second, worst)))


def main():
    jobs = select("BENCH_JOBS", ["files", "sorted", "tables", "snapshots"])
    print_header("Input", "CPU s", "Requests", "MB read", "kB written")

    for layout, has_deletes in itertools.product(select("BENCH_LAYOUTS", LAYOUTS), (False, True)):
        def measure_table(title, count, snapshots, **env):
            source = harness.Input(f"incremental-{layout}-{has_deletes}-{count}-{snapshots}", generate_table, layout, has_deletes, count, snapshots)
            print_costs(f"{title}, {layout}{', deletes' * has_deletes}", measure(source, ["t"], RUNS, **env))

        if "files" in jobs:
            for count in harness.sizes(1000, 1_000_000):
                measure_table(f"{count:,} files", count, 1)
        if "sorted" in jobs:
            measure_table("100,000 sorted files", 100_000, 1, COMPACTOR_DEFAULTS_COMPACT_SORT_ORDER="part")
        if "snapshots" in jobs and layout == "partitioned" and not has_deletes:
            measure_table(f"{SNAPSHOTS:,} snapshots", 1000, SNAPSHOTS)

    if "tables" in jobs:
        source = harness.Input("incremental-catalog", generate_catalog)
        arrivals.enable_all_steps(source)
        print_costs(f"{TABLES:,} tables, {ACTIVE_TABLES} active", measure(source, [f"t{i}" for i in range(ACTIVE_TABLES)], 3))


if __name__ == "__main__":
    main()
