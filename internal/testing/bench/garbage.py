"""Follows the objects of a bucket over virtual days, and checks that garbage is freed when it is due, and no sooner.

PyIceberg finds the references, and an object's age counts from the first listing that had it.
"""
import time
from posixpath import basename

import pyarrow.fs

import s3

DAY_MS = 86_400_000


def days(duration):
    return int(duration[:-1]) / {"d": 1, "h": 24}[duration[-1]]


class Audit:
    def __init__(self, source, policy):
        self.source = source
        self.retention = days(policy["expire"]["older_than"])
        self.orphan_age = days(policy["orphans"].get("older_than", "72h"))
        self.grace_period = days(policy["orphans"].get("grace_period", "7d"))

        # Files go by their base names, which are unique and which they keep in the trash.
        self.sizes = {}  # of all files that ever existed
        self.files, self.trash = {}, {}  # the day on which each current file arrived there
        self.live, self.purged = set(), set()
        self._manifests = {}

    def size(self, names):
        return sum(self.sizes.get(name, 0) for name in names)

    def list(self, day):
        files, trash = {}, {}
        for file in self.source.io.fs_by_scheme("s3", None).get_file_info(pyarrow.fs.FileSelector(s3.BUCKET, recursive=True)):
            name = file.base_name.removesuffix(".trashed")
            if file.is_file and "/_compactor/trash/" in file.path:
                trash[name] = self.trash.get(name, day)
            elif file.is_file and "/_compactor/" not in file.path:
                files[name] = self.files.get(name, day)
            self.sizes[name] = file.size
        self.files, self.trash = files, trash

    def references(self, snapshot):
        yield basename(snapshot.manifest_list)
        for manifest in snapshot.manifests(self.source.io):
            name = basename(manifest.manifest_path)
            if name not in self._manifests:
                self._manifests[name] = [basename(entry.data_file.file_path) for entry in manifest.fetch_manifest_entry(self.source.io)]
            yield from (name, *self._manifests[name])

    def retained(self, table):
        """Returns the IDs of the snapshots that were current during the retention period. The history must be linear."""
        cutoff = 1000 * time.time() - self.retention * DAY_MS
        return {table.metadata.current_snapshot_id} | {s.parent_snapshot_id for s in table.snapshots() if s.timestamp_ms > cutoff} - {None}

    def check(self, day, tables):
        """Yields the problems after a run. Call list before the run."""
        files_before, trash_before = self.files, self.trash
        self.list(day)
        purged = trash_before.keys() - self.trash
        self.purged |= purged

        self.live, referenced, snapshots, retained = set(), set(), set(), set()
        for table in tables:
            self.live.update(self.references(table.current_snapshot()))
            referenced.update(*map(self.references, table.snapshots()))
            referenced.update(map(basename, [table.metadata_location, *(entry.metadata_file for entry in table.metadata.metadata_log)]))
            snapshots.update(s.snapshot_id for s in table.snapshots())
            retained |= self.retained(table)

        problems = {
            "missing files": referenced - self.files.keys(),
            "overdue snapshots": snapshots - retained,
            "snapshots expired early": retained - snapshots,
            "overdue unreferenced files": [name for name in self.files.keys() - referenced if day - self.files[name] > self.orphan_age],
            "files removed early": [name for name in files_before.keys() - self.files if day - files_before[name] < self.orphan_age],
            "files that bypassed the trash": files_before.keys() - self.files - self.trash.keys(),
            "overdue files in the trash": [name for name, since in self.trash.items() if day - since > self.grace_period],
            "files purged early": [name for name in purged if day - trash_before[name] < self.grace_period],
            "unfinished uploads": s3.unfinished_uploads(self.source),
        }
        yield from (f"{problem}: {len(items)}" for problem, items in problems.items() if items)
