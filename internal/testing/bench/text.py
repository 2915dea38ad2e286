"""Provides real text: the source files and the documentation of the Go distribution."""
import functools
import subprocess
from pathlib import Path

import pyarrow

SUFFIXES = {".go", ".s", ".md", ".txt", ".html"}
# A passage ends with the first line that reaches this length. Passages then have about 280 bytes.
MIN_PASSAGE_BYTES = 250


def passages(content):
    """Yields the number of the first line and the text of each passage."""
    first, passage = 1, ""
    for number, line in enumerate(content.splitlines(keepends=True), start=1):
        passage += line
        if len(passage) >= MIN_PASSAGE_BYTES:
            yield first, passage
            first, passage = number + 1, ""
    if passage:
        yield first, passage


@functools.cache
def corpus():
    """Returns an Arrow table with a row for each passage, about 100 MB in all."""
    root = Path(subprocess.run(["go", "env", "GOROOT"], capture_output=True, text=True, check=True).stdout.strip())
    files = sorted(path for path in root.rglob("*") if path.suffix in SUFFIXES and path.is_file())
    rows = [(str(path.relative_to(root)), *passage) for path in files for passage in passages(path.read_text(errors="replace"))]
    return pyarrow.table(list(zip(*rows)), names=["path", "line", "body"])


def rows(count):
    """Returns the given number of rows. The corpus repeats, but too far apart to compress any better."""
    repeated = pyarrow.concat_tables([corpus()] * (count // len(corpus()) + 1)).slice(0, count)
    return repeated.add_column(0, "id", pyarrow.array(range(count)))
