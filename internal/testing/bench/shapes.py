"""Writes the table big.events for the memory benchmark, with PyIceberg's defaults.

Usage: shapes.py DIRECTORY SHAPE SIZE FILES ROWS_PER_FILE

DIRECTORY receives catalog.db and the warehouse. Every table has the random keys a and b.
"""

import random
import sys

import pyarrow as pa
import pyarrow.compute as pc
from pyiceberg.catalog.sql import SqlCatalog


def doubles(rows):
    return pc.random(rows, initializer=random.getrandbits(32))


def integers(rows, limit):
    return pc.multiply(doubles(rows), limit).cast(pa.int64(), safe=False)


def text(size, repeats=10):
    """Returns a unique string that compresses to 1 / (2 * repeats) of its size."""
    return random.randbytes(size // repeats // 2).hex() * repeats


def wide(columns, rows):
    return [doubles(rows) for _ in range(columns - 2)]


def categories(columns, rows):
    """Columns with few distinct values take far more memory than file space."""
    return [integers(rows, 20).cast(pa.string() if i % 2 else pa.int64()) for i in range(columns - 2)]


def documents(size, rows):
    return [[text(size, repeats=1) for _ in range(rows)]]


def compressible(size, rows):
    return [[text(size, repeats=500) for _ in range(rows)]]


def skewed(size, rows):
    """Only the last 2% of the rows are large, so neither averages nor earlier rows predict their size."""
    return [[text(int(size * random.expovariate(1)) if i >= 0.98 * rows else 40) for i in range(rows)]]


def nested(size, rows):
    return [[[{"title": text(size // 8), "body": text(size // 8)} for _ in range(4)] for _ in range(rows)]]


SHAPES = {shape.__name__: shape for shape in (wide, categories, documents, compressible, skewed, nested)}


def main():
    directory, shape = sys.argv[1:3]
    size, files, rows = map(int, sys.argv[3:])
    random.seed(1)
    catalog = SqlCatalog("default", uri=f"sqlite:///{directory}/catalog.db", warehouse=f"file://{directory}/lake")
    catalog.create_namespace("big")

    table = None
    for _ in range(files):
        values = {f"c{i}": column for i, column in enumerate(SHAPES[shape](size, rows))}
        data = pa.table({"a": integers(rows, 10**9), "b": integers(rows, 10**9), **values})
        table = table or catalog.create_table("big.events", data.schema)
        table.append(data)


if __name__ == "__main__":
    main()
