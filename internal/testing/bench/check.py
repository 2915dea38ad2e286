"""Compares `check` on many files with listing them. Run it with `make bench NAME=check`."""
import dataclasses

import harness
import s3
import synthetic
from harness import expect

FILES_PER_PARTITION, MEMORY_MIB = 100, 512
CONTENT = b"PAR1"  # Without --read-data, only the size matters.
LISTINGS = {"sequential": ["--fast-list"], "parallel": ["--disable", "ListR", "--checkers", "64"]}


def generate(source, count):
    table = synthetic.Table(s3.staging(source) / "t", location=f"s3://{s3.BUCKET}/t")
    files, manifests = list(table.identical_files((i // FILES_PER_PARTITION for i in range(count)), len(CONTENT))), []
    for i in range(FILES_PER_PARTITION):
        manifests.append(table.manifest(files[i::FILES_PER_PARTITION]))
    table.commit(manifests)
    table.register(source)

    table.write(files[0].path, CONTENT)
    s3.upload(source)
    s3.clone(source, f"t/{files[0].path}", (f"t/{file.path}" for file in files[1:]))


@dataclasses.dataclass
class Jobs:
    source: harness.Input
    address: str
    files: int
    walls: dict = dataclasses.field(default_factory=dict)

    def listing(self, row, name):
        command = ["rclone", "lsf", "--recursive", "--files-only", "--format", "ps", *LISTINGS[name], f":s3:{s3.BUCKET}/t/data"]
        with s3.proxy(row, self.address):
            output = row.run(self.source, "rclone", command)
        expect("listed files", len(output.read_text().splitlines()), self.files)
        self.walls[name] = row.wall
        return f"{self.files:,} files listed"

    def check(self, row):
        with s3.proxy(row, self.address):
            (table,) = harness.reported_tables(row.compactor(self.source, "check", "--memory", f"{MEMORY_MIB}MiB", "db.t"))
        row.cells |= {f"Wall / {name}": f"{row.wall / wall:.2f}" for name, wall in self.walls.items()}
        expect("findings", table["findings"], [])
        expect("checked files", table["checked"]["files"], self.files)
        return f"{self.files:,} files intact"


def main():
    report = harness.Report(["Job"], [*(f"Wall / {name}" for name in LISTINGS), *s3.COLUMNS])
    for count in harness.sizes(100_000):
        source = harness.Input(f"check-{count}", generate, count)
        with s3.minio(source) as address:
            jobs = Jobs(source, address, count)
            if not harness.PREPARE_ONLY:
                jobs.listing(harness.Row(), "parallel")  # A cold MinIO would slow down only the baseline.

            for name in LISTINGS:
                report.add([f"rclone, {name} listing"], jobs.listing, name)
            report.add([f"`check --memory {MEMORY_MIB}MiB`"], jobs.check)
    report.finish()


if __name__ == "__main__":
    main()
