"""Defines the suite's jobs for all commands, each with a peer or a floor. A floor does only a part of the job."""
import contextlib
import dataclasses
import functools
import json
import os
import shlex
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pyarrow.fs

import harness
import lakes
import rows
import s3
import tools
from harness import expect
from results import BINARIES, RUNS, Result, Usage, take_turns

LATENCY = "20ms"
CRONJOB_MEMORY = "1536MiB"
BUCKET = f":s3:{s3.BUCKET}"  # for rclone

Json = dict[str, Any]


@dataclasses.dataclass
class Run:
    """A run of a tool on a fresh copy of an input. usage describes its latest command, so any preparation comes first."""

    tool: str
    source: harness.Input
    count: int  # the size of the input
    address: str  # of MinIO, if the input is on S3
    usage: Usage = dataclasses.field(default_factory=lambda: Usage(0, 0, 0))

    def command(self, *command: str | Path) -> str:
        """Measures a command, and returns its output."""
        row, counters = harness.Row(), {"bytes": 0, "requests": 0, "sequence": 0}
        with s3.Proxy(self.address, "-latency", LATENCY) if self.address else contextlib.nullcontext() as proxy:
            if proxy:
                row.env = s3.client_env(proxy.url)
            output = row.run(self.source, "command", list(command))
            if proxy:
                counters = proxy.counters()

        self.usage = Usage(row.cpu, row.wall, row.memory, 0, 0, counters["bytes"], counters["requests"], counters["sequence"])
        return output.read_text()

    def command_line(self, args: str) -> list[str]:
        """Returns the command line of the tool's binary. A floor runs the binary under test."""
        binary = os.path.abspath(os.environ[tools.BINARIES.get(self.tool, "BENCH_COMPACTOR")])
        return [binary, *args.split(), "--catalog-uri", f"sqlite:///{self.source.catalog}"]

    def report(self, args: str) -> Json:
        return json.loads(self.command(*self.command_line(args), "--output", "json"))

    def step(self, args: str) -> Json:
        """Runs a command on the table db.t, and returns the report of its first step."""
        return self.report(f"{args} db.t")["tables"][0]["steps"][0]

    def maintain(self, command: str, flags: str = "") -> None:
        """Runs a command that both compactor and iceberg-go have."""
        if self.tool == "iceberg-go":
            self.command("iceberggo", command, self.source.catalog)
        else:
            self.step(f"{command} {flags}")

    def duckdb(self, query: str) -> int:
        value, cpu, wall = self.command(sys.executable, harness.HERE / "duck.py", query).split()
        self.usage.cpu, self.usage.wall = float(cpu), float(wall)
        return int(value)

    def files(self) -> list[str]:
        """Returns the paths of all files of the input's tables."""
        if not self.address:
            return [f"{directory}/{name}" for directory, _, names in os.walk(self.source.directory / "t") for name in names]
        listing = self.source.io.fs_by_scheme("s3", None).get_file_info(pyarrow.fs.FileSelector(s3.BUCKET, recursive=True))
        return [file.path for file in listing if file.is_file]

    def count_parquet_files(self) -> int:
        return sum(path.endswith(".parquet") for path in self.files())


# The jobs of compactor. Each checks that the work was done.


def plan(run: Run) -> None:
    planned = sum(json.loads(task)["files"] for task in run.command(*run.command_line("tasks db.t")).splitlines())
    # Bin packing may leave a remainder that is too small to rewrite.
    expect(f"all files are among the {planned} planned", 0.99 * run.count <= planned <= run.count, True)


def inspect(run: Run) -> None:
    expect("data files", run.report("inspect db.t")["tables"][0]["data"]["files"], run.count)


def dry_run(run: Run) -> None:
    expect("groups", run.step("run --dry-run")["groups"], run.count // 100)


def manifests(run: Run) -> None:
    before = len(run.source.manifests())
    run.maintain("manifests")
    expect("fewer manifests", len(run.source.manifests()) < before, True)
    expect("data files", run.source.count_files(), run.count)


def ttl(run: Run) -> None:
    """Drops the older half of the partitions."""
    dropped_days = run.count // 200
    hours = int(time.time() / 3600) - 24 * dropped_days - 12 - 1  # A date is old 12 hours after its end.
    config = run.source.directory / "ttl.yaml"
    config.write_text(f"tables: [{{match: db.t, ttl: {{column: part, older_than: {hours}h}}}}]")
    expect("partitions", run.step(f"ttl --config {config}")["ttl"]["partitions"], dropped_days)
    expect("data files", run.source.count_files(), run.count // 2)


def undo(run: Run) -> None:
    """Drops all partitions, and gets their rows back."""
    config = run.source.directory / "ttl.yaml"
    config.write_text("tables: [{match: db.t, ttl: {column: part, older_than: 30d, allow_empty: true}}]")
    run.step(f"ttl --config {config}")
    expect("data files", run.source.count_files(), 0)
    run.step("ttl --undo")
    rows.check(run.source, rows.query(run.count, 10, lakes.FIRST_DAY), 10)


def expire(run: Run) -> None:
    run.maintain("expire", "--use-trash=false")
    expect("snapshots", len(run.source.metadata()["snapshots"]), 1)
    expect("manifest lists", sum("/snap-" in path for path in run.files()), 1)
    expect("data files", run.count_parquet_files(), run.count)


def orphans(run: Run) -> None:
    run.maintain("orphans", "--grace-period 0")
    expect("orphans", sum("/orphan-" in path for path in run.files()), 0)
    expect("data files", run.count_parquet_files(), run.count)


def orphans_on_s3(run: Run) -> None:
    if run.tool == "iceberg-go":
        run.command("s3orphans", run.source.catalog)
    else:
        run.step("orphans --grace-period 0 --max-orphan-ratio 1 --older-than 0s --risk-deleting-files-in-flight --claim-mode none")
    expect("orphans", sum("/orphan-" in path for path in run.files()), 0)
    expect("data files", run.count_parquet_files(), run.count // 2)


def history(run: Run) -> None:
    expect("snapshots", run.report("history db.t")["snapshots"], run.count)


def check(run: Run) -> None:
    (table,) = run.report("check db.t")["tables"]
    expect("findings and files", (table["findings"], table["checked"]["files"]), ([], run.count))


def check_data(run: Run) -> None:
    (table,) = run.report("check --read-data db.t")["tables"]
    expect("findings and files read", (table["findings"], table["checked"]["files_read"]), ([], run.count // lakes.ROWS_PER_FILE))


def repair(run: Run) -> None:
    next(run.source.directory.glob("t/data/part=0/0*.parquet")).unlink()
    run.step("repair --drop-missing-files")
    expect("data files", run.source.count_files(), run.count - 1)


def statistics(run: Run) -> None:
    run.step("statistics")
    (file,) = run.source.metadata()["statistics"]
    distinct = int(file["blob-metadata"][list(rows.COLUMNS).index("id")]["properties"]["ndv"])
    expect(f"{distinct} is about the number of IDs", 0.9 < distinct / run.count < 1.1, True)


def convert(run: Run) -> None:
    step = run.step("compact --rewrite-deletes")
    expect("rewritten groups and converted files", (step["groups"], step["equality_delete_files_converted"]), (0, 10))


def pipeline(run: Run) -> None:
    commands = (shlex.join(run.command_line(args)) for args in ("tasks db.t", "work", "publish db.t"))
    run.command("bash", "-o", "pipefail", "-c", " | ".join(commands))
    rows.check(run.source, rows.query(run.count, 10), 10)


def claim_exec(run: Run) -> None:
    expect("output", run.command(*run.command_line("claim exec --claim-mode file --claim-dir . --claim-realm bench db.t"), "--", "echo"), "\n")


def doctor(run: Run) -> None:
    run.report("doctor --claim-mode file --claim-dir . --claim-realm bench")


def validate(run: Run) -> None:
    entries = [{"match": f"db.t{i}", "expire": {"enabled": True}} for i in range(run.count)]
    (run.source.directory / "compactor.yaml").write_text(json.dumps({"tables": entries}))
    run.command(*run.command_line("config validate"))


def inspect_all(run: Run) -> None:
    expect("tables", len(run.report("inspect --all")["tables"]), run.count)


def check_all(run: Run) -> None:
    expect("findings", [table["findings"] for table in run.report("check --all")["tables"]], [[]] * run.count)


def run_all(run: Run) -> None:
    expect("statuses", [table["status"] for table in run.report("run --all")["tables"]], ["nothing-to-do"] * run.count)


def expire_all(run: Run) -> None:
    expect("expired snapshots", run.report("expire --all")["totals"]["snapshots_expired"], run.count)
    expect("data files", run.count_parquet_files(), run.count)


def fill_trash(run: Run) -> None:
    run.step("expire")
    expect("data files in the trash", sum(path.endswith(".parquet.trashed") for path in run.files()), run.count)
    expect("data files", run.count_parquet_files(), 1)


def list_trash(run: Run) -> None:
    fill_trash(run)
    listed = run.step("restore")["restore"]["runs"]
    expect("all data files are listed", sum(trash_run["files"] for trash_run in listed) >= run.count, True)


def restore(run: Run) -> None:
    fill_trash(run)
    run.step("restore --all-runs")
    expect("data files", run.count_parquet_files(), run.count + 1)


def compact_on_s3(run: Run, flags: str = "") -> None:
    rewritten = run.step(f"compact {flags}")["rewritten"]
    expect("rewritten files and rows", (rewritten["files_in"], rewritten["rows_out"]), (run.count, rewritten["rows_in"]))
    run.usage.input_bytes, run.usage.output_bytes = rewritten["bytes_in"], rewritten["bytes_out"]


# Peers and floors.


@functools.cache
def java_classes() -> str:
    directory = harness.ROOT / "classes"
    subprocess.run(["javac", "-J-XX:TieredStopAtLevel=1", "-proc:none", "-d", directory, harness.HERE / "PlanFiles.java"], check=True)
    return f"{directory}:{os.environ['CLASSPATH']}"


def java_plan(run: Run) -> None:
    expect("data files", int(run.command("java", "-Xmx4g", "-cp", java_classes(), "PlanFiles", run.source.metadata_file())), run.count)


def duckdb_aggregate(run: Run, aggregate: str) -> None:
    query = f"SELECT count(*), {aggregate} FROM read_parquet('t/data/*/*.parquet', hive_partitioning = false)"
    expect("rows", run.duckdb(query), run.count)


def duckdb_positions(run: Run) -> None:
    files = sorted((path for path in run.files() if path.endswith(".parquet")), key=os.path.getsize)
    deletes, data = files[:10], files[10:]
    query = f"""COPY (SELECT d.filename, d.file_row_number FROM read_parquet({data}) d
        SEMI JOIN read_parquet({deletes}) USING (id) ORDER BY ALL) TO 'positions.parquet' (COMPRESSION zstd)"""
    expect("deleted rows", run.duckdb(query), run.count // 100)


def compact_alone(run: Run, first_partition: int = 0) -> None:
    run.step("compact")
    rows.check(run.source, rows.query(run.count, 10, first_partition), 10)


def rclone_list(run: Run) -> None:
    listing = run.command("rclone", "lsf", "--recursive", "--files-only", "--fast-list", "--format", "ps", BUCKET if run.address else "t")
    expect("listed files", len(listing.splitlines()), len(run.files()))


def rclone_transfer(run: Run, verb: str) -> None:
    """Moves or copies the data files within the store."""
    flags = ("--transfers", "64", "--checkers", "64", "--no-check-dest", "--s3-no-check-bucket", "--s3-no-head", "--use-server-modtime")
    run.command("rclone", verb, *flags, f"{BUCKET}/t/data", f"{BUCKET}/target")
    expect("transferred files", sum("/target/" in path for path in run.files()), run.count + 1)


def rclone_download(run: Run) -> None:
    run.command(*s3.RCLONE_COPY, "--fast-list", "--use-server-modtime", f"{BUCKET}/t/data", "download")
    expect("downloaded files", len(list(run.source.directory.glob("download/**/*.parquet"))), run.count)


def start(run: Run) -> None:
    run.command(harness.COMPACTOR, "version")


def flock(run: Run) -> None:
    run.command("flock", "lock", "echo")


@dataclasses.dataclass
class Peer:
    tool: str
    title: str
    run: Callable[[Run], None]


@dataclasses.dataclass
class Job:
    title: str
    lake: lakes.Lake
    run: Callable[[Run], None]
    peer: Peer


JAVA = Peer("Java", "Iceberg Java plans a scan", java_plan)
LISTING = Peer("rclone", "Floor: rclone lists the files", rclone_list)
DOWNLOAD = Peer("rclone", "Floor: rclone downloads the files", rclone_download)
START = Peer("floor", "Floor: `compactor version`", start)

JOBS = {
    "plan": Job("`tasks`", lakes.FILES, plan, JAVA),
    "plan-positions": Job("`tasks`", lakes.POSITION_DELETES, plan, JAVA),
    "plan-equality": Job("`tasks`", lakes.EQUALITY_DELETES, plan, JAVA),
    "inspect": Job("`inspect`", lakes.POSITION_DELETES, inspect, JAVA),
    "dry-run": Job("`run --dry-run`", lakes.FILES, dry_run, JAVA),
    "manifests": Job("`manifests`", lakes.FILES, manifests, Peer("iceberg-go", "iceberg-go", manifests)),
    "ttl": Job("`ttl` of half the partitions", lakes.DAYS, ttl, Peer("floor", "`inspect`", inspect)),
    "undo": Job("`ttl --undo`", lakes.DATED_ROWS, undo, Peer(
        "floor", "Floor: `compact`", functools.partial(compact_alone, first_partition=lakes.FIRST_DAY))),
    "orphans": Job("`orphans --grace-period 0`", lakes.FILES, orphans, Peer("iceberg-go", "iceberg-go", orphans)),
    "check": Job("`check`", lakes.FILES, check, LISTING),
    "repair": Job("`repair` of a missing file", lakes.FILES, repair, LISTING),
    "expire": Job("`expire --use-trash=false`", lakes.SNAPSHOTS, expire, Peer("iceberg-go", "iceberg-go", expire)),
    "history": Job("`history`", lakes.SNAPSHOTS, history, START),
    "statistics": Job("`statistics`", lakes.ROWS, statistics, Peer(
        "DuckDB", "DuckDB estimates distinct values", functools.partial(duckdb_aggregate, aggregate="approx_count_distinct(COLUMNS(*))"))),
    "check-data": Job("`check --read-data`", lakes.ROWS, check_data, Peer(
        "DuckDB", "Floor: DuckDB computes bounds", functools.partial(duckdb_aggregate, aggregate="min(COLUMNS(*)), max(COLUMNS(*))"))),
    "pipeline": Job("`tasks`, `work` and `publish`", lakes.ROWS, pipeline, Peer("floor", "Floor: `compact`", compact_alone)),
    "convert": Job("`compact --rewrite-deletes`", lakes.DELETED_KEYS, convert, Peer("DuckDB", "Floor: DuckDB finds the positions", duckdb_positions)),
    "claim-exec": Job("`claim exec` with a lock file", lakes.SNAPSHOTS, claim_exec, Peer("floor", "Floor: `flock`", flock)),
    "doctor": Job("`doctor`", lakes.TABLES, doctor, START),
    "config": Job("`config validate`", lakes.TABLES, validate, START),
    "inspect-all": Job("`inspect --all`", lakes.TABLES, inspect_all, LISTING),
    "check-all": Job("`check --all`", lakes.TABLES, check_all, LISTING),
    "run-all": Job("`run --all` with nothing to do", lakes.TABLES, run_all, LISTING),
    "expire-all": Job("`expire --all`", lakes.FEW_TABLES, expire_all, LISTING),
    "s3-orphans": Job("`orphans --grace-period 0`", lakes.ORPHANS, orphans_on_s3, Peer("iceberg-go", "iceberg-go", orphans_on_s3)),
    "trash-move": Job("`expire` with the trash", lakes.REPLACED_FILES, fill_trash, Peer(
        "rclone", "rclone moves the files", functools.partial(rclone_transfer, verb="move"))),
    "trash-list": Job("`restore` lists the trash", lakes.REPLACED_FILES, list_trash, LISTING),
    "restore": Job("`restore --all-runs`", lakes.REPLACED_FILES, restore, Peer(
        "rclone", "rclone copies the files", functools.partial(rclone_transfer, verb="copy"))),
    "s3-tiny": Job("`compact`", lakes.TINY_FILES, compact_on_s3, DOWNLOAD),
    "s3-logs": Job(f"`compact --memory {CRONJOB_MEMORY}`", lakes.LOGS, functools.partial(compact_on_s3, flags=f"--memory {CRONJOB_MEMORY}"), DOWNLOAD),
}
PEERS = tuple(job.peer.tool for job in JOBS.values())


def measure(name: str, size: str, selected: list[str]) -> list[Result]:
    """Runs a job with those of the selected tools that apply to it."""
    job = JOBS[name]
    count = job.lake.count(size)
    if harness.PREPARE_ONLY:
        job.lake.open(size)
        return []

    def run_once(tool: str, _turn: int) -> Usage:
        source = job.lake.open(size)
        with s3.minio(source) if job.lake.is_on_s3 else contextlib.nullcontext("") as address:
            run = Run(tool, source, count, address)
            (job.run if tool in BINARIES else job.peer.run)(run)
        return run.usage

    # On S3, the requests matter most, and they hardly vary.
    results = [Result(name, size, tool, job.lake.description.format(count)) for tool in (*BINARIES, job.peer.tool) if tool in selected]
    return take_turns(results, run_once, 1 if job.lake.is_on_s3 else RUNS)
