"""Measures a day of runs on a table with five days of history. Run it with `make bench NAME=scheduled`."""
import ctypes
import os
import struct
import threading
import time

import arrivals
import harness
import synthetic
from console import print_header, print_row
from harness import expect

INTERVAL_MS, RUNS_PER_DAY, DAYS = 300_000, 288, 5
LARGE_FILES, ROWS_PER_FILE = 1000, 100


def generate(source):
    """Writes the history of a tool that rewrites the table's large manifest twice after each append."""
    table = synthetic.Table(source.directory / "t", partitioned=False)
    large = list(table.imaginary_files([0] * LARGE_FILES, 512 << 20))
    arriving = table.imaginary_files([0] * (DAYS * RUNS_PER_DAY * arrivals.FILES_PER_COMMIT), 1 << 20)
    for file in large:
        table.write(file.path, size=file.size)
    current = table.manifest(large)
    table.commit([current])

    for _ in range(DAYS * RUNS_PER_DAY - 1):
        small, sequence = [next(arriving) for _ in range(arrivals.FILES_PER_COMMIT)], table.sequence
        for file in small:
            table.write(file.path)
        table.commit([current, table.manifest(small)])
        removed = table.manifest(small, synthetic.DELETED, [sequence] * len(small))
        table.commit([table.manifest(large, synthetic.EXISTING, [1] * LARGE_FILES), removed], "delete")
        current = table.manifest(large, synthetic.EXISTING, [1] * LARGE_FILES)
        table.commit([current], "replace")
    table.register(source)


class ReadCounter:
    """Counts how often any process opens a file in the directories for reading, with inotify."""

    CLOSE_NOWRITE, OVERFLOW, IS_DIRECTORY = 0x10, 0x4000, 0x40000000
    EVENT = struct.Struct("iIII")

    def __init__(self, *directories):
        libc = ctypes.CDLL(None)
        self._events, self._marker = libc.inotify_init(), directories[0] / ".marker"
        for directory in directories:
            libc.inotify_add_watch(self._events, bytes(directory), self.CLOSE_NOWRITE)
        self._reads, self._overflowed, self._caught_up = 0, False, threading.Event()
        threading.Thread(target=self._count, daemon=True).start()

    def _count(self):
        while events := memoryview(os.read(self._events, 1 << 20)):
            while events:
                _, mask, _, length = self.EVENT.unpack_from(events)
                name, events = bytes(events[self.EVENT.size:][:length]).rstrip(b"\0"), events[self.EVENT.size + length:]
                self._overflowed |= bool(mask & self.OVERFLOW)
                if name == b".marker":
                    self._caught_up.set()
                elif not mask & self.IS_DIRECTORY:
                    self._reads += 1

    def take(self):
        """Returns the number of reads since the last call."""
        self._caught_up.clear()
        os.close(os.open(self._marker, os.O_RDONLY | os.O_CREAT))
        self._caught_up.wait()
        expect("lost events", self._overflowed, False)
        reads, self._reads = self._reads, 0
        return reads


def advance_clock(source, is_first):
    """Makes the table five minutes older. The first call also spreads the generated snapshots over five days."""
    now, snapshots = int(time.time() * 1000), source.metadata()["snapshots"]
    if is_first:
        first, last = snapshots[0]["timestamp-ms"], snapshots[-2]["timestamp-ms"]
        span = DAYS * RUNS_PER_DAY * INTERVAL_MS
        arrivals.backdate(source, "t", lambda at: at if at > last else now - span + (at - first) * (span - INTERVAL_MS) // (last - first))
    arrivals.backdate(source, "t", lambda at: at - INTERVAL_MS)

    for record in source.directory.glob("t/_compactor/*"):
        modified = record.stat().st_mtime - INTERVAL_MS / 1000
        os.utime(record, (modified, modified))


def main():
    source = harness.Input("scheduled", generate)
    if harness.PREPARE_ONLY:
        return
    arrivals.enable_all_steps(source)
    catalog, counter = source.open_catalog(), ReadCounter(source.directory / "t/metadata", source.directory / "t/data")

    runs, next_id = [], 0
    for i in range(harness.sizes(RUNS_PER_DAY)[0]):
        next_id = arrivals.append(catalog.load_table("db.t"), next_id, ROWS_PER_FILE)
        advance_clock(source, i == 0)
        counter.take()
        row = harness.Row()
        (table,) = harness.reported_tables(row.compactor(source, "run", "db.t"))
        steps = {step["step"]: step for step in table["steps"]}
        expires, searches = bool(steps["expire"]["expire"]["snapshots"]), steps["orphans"]["orphans"]["listed"] > 0
        runs.append((expires, searches, counter.take(), row.cpu))

    new_rows = [entry.data_file.record_count for m in source.manifests() for entry in m.fetch_manifest_entry(source.io) if entry.sequence_number > 1]
    expect("appended rows", sum(new_rows), next_id)

    print_header("Runs", "Count", "Files read per run", "CPU s per run")
    kinds = {"All": runs, "That expire snapshots": [r for r in runs if r[0]], "That search for orphans": [r for r in runs if r[1]],
             "The others": [r for r in runs if not r[0] and not r[1]]}
    for title, selected in kinds.items():
        if count := len(selected):
            print_row(title, str(count), f"{sum(r[2] for r in selected) / count:,.0f}", f"{sum(r[3] for r in selected) / count:.2f}")


if __name__ == "__main__":
    main()
