"""Writes format version 2 tables that are too large to generate with PyIceberg in reasonable time.

The Avro schemas are PyIceberg's. Records are encoded here, so that encoded parts can be reused.
"""
import collections
import functools
import json
import os
import random
import struct
import time
import uuid
import zlib

import duckdb
import pyarrow
import pyarrow.parquet
from pyiceberg.manifest import MANIFEST_LIST_FILE_SCHEMAS, data_file_with_partition, manifest_entry_schema_with_data_file
from pyiceberg.types import DateType, IntegerType, NestedField, StructType
from pyiceberg.utils.schema_conversion import AvroSchemaConversion

import rows

EXISTING, ADDED, DELETED = range(3)
DATA, POSITION_DELETES, EQUALITY_DELETES = range(3)
FILE_PATH_FIELD = 2147483546  # of position deletes
ID_FIELD = 2  # the key of equality deletes
NULL, PRESENT, END = b"\0", b"\2", b"\0"  # The branches of an optional value, and the end of an array or map.
BLOCK_RECORDS = 128  # About 64 kB of manifest entries, the block size of Iceberg Java.
BOUND_ENCODERS = {"int": struct.Struct("<i").pack, "long": struct.Struct("<q").pack, "double": struct.Struct("<d").pack, "string": str.encode}
encode_int = BOUND_ENCODERS["int"]

DataFile = collections.namedtuple("DataFile", "path partition rows record size", defaults=[None])  # Only imaginary_files sets the size.
Manifest = collections.namedtuple("Manifest", "files rows record")  # The counts are of live data files.


@functools.lru_cache(maxsize=1 << 16)
def long(value):
    """Encodes a non-negative Avro int or long."""
    value, encoded = value << 1, bytearray()
    while value > 0x7F:
        encoded.append(value & 0x7F | 0x80)
        value >>= 7
    encoded.append(value)
    return bytes(encoded)


def binary(value):
    return long(len(value)) + value


def optional_array(items):
    return PRESENT + (long(len(items)) + b"".join(items) if items else b"") + END


def by_column(values):
    return optional_array([long(field_id) + value for field_id, value in enumerate(values, 1) if value is not None])


def avro_file(header, records):
    sync = random.randbytes(16)
    header = header | {"avro.codec": "deflate", "format-version": 2}
    parts = [b"Obj\1", long(len(header)), *(binary(str(text).encode()) for pair in header.items() for text in pair), END, sync]
    for start in range(0, len(records), BLOCK_RECORDS):
        block, deflate = records[start:start + BLOCK_RECORDS], zlib.compressobj(1, wbits=-15)
        parts += long(len(block)), binary(deflate.compress(b"".join(block)) + deflate.flush()), sync
    return b"".join(parts)


def avro_schema(schema, name):
    return json.dumps(AvroSchemaConversion().iceberg_to_avro(schema, schema_name=name))


def metrics(types, count, size, column_sizes, bounds):
    """Encodes the fields of a data file from record_count on. bounds has a pair for each column."""
    lower, upper = ([binary(BOUND_ENCODERS[kind](value)) for kind, value in zip(types, side)] for side in zip(*bounds))
    values, nulls, nans = [long(count)] * len(types), [long(0)] * len(types), [long(0) if kind == "double" else None for kind in types]
    statistics = b"".join(map(by_column, (map(long, column_sizes), values, nulls, nans, lower, upper)))
    key_metadata, split_offsets, equality_ids, sort_order_id = NULL, optional_array([long(4)]), NULL, PRESENT + long(0)
    return long(count) + long(size) + statistics + key_metadata + split_offsets + equality_ids + sort_order_id


def random_value(kind):
    match kind:
        case "string":
            return random.randbytes(4).hex()
        case "double":
            return random.randrange(10**6) / 100
        case _:
            return random.randrange(10**7)


def snapshot_id(sequence):
    return sequence * 0x9E3779B97F4A7C15 % 2**63


class Table:
    """Builds the table db.t. Its columns start with rows.COLUMNS, and it may be partitioned by the first."""

    def __init__(self, directory, width=len(rows.COLUMNS), partitioned=True, location=None, partition_type=None):
        random.seed(0)
        self.directory, self.location = directory, location or f"file://{directory}"
        self.created = int(time.time()) - 60 * 86400  # Old enough for every default retention period.
        self.snapshots = []
        self.expired_snapshots = 0  # They precede self.snapshots.

        self.types = (list(rows.COLUMNS.values()) * width)[:width]
        names = [*rows.COLUMNS, *(f"column_{i}" for i in range(len(rows.COLUMNS), width))]
        fields = [{"id": i, "name": name, "required": False, "type": kind} for i, (name, kind) in enumerate(zip(names, self.types), 1)]
        fields[0]["type"] = partition_type or fields[0]["type"]
        self.schemas = [{"type": "struct", "schema-id": 0, "fields": fields}]
        self.spec = [{"source-id": 1, "field-id": 1000, "name": "part", "transform": "identity"}] if partitioned else []

        stored_type = DateType() if partition_type == "date" else IntegerType()
        partition = StructType(*(NestedField(field["field-id"], field["name"], stored_type, required=False) for field in self.spec))
        self._entry_schema = avro_schema(manifest_entry_schema_with_data_file(2, data_file_with_partition(partition, 2)), "manifest_entry")
        # PyIceberg declares equality_ids as longs, which Iceberg Java rejects.
        self._entry_schema = self._entry_schema.replace('"element-id": 136, "items": "long"', '"element-id": 136, "items": "int"')
        self._list_schema = avro_schema(MANIFEST_LIST_FILE_SCHEMAS[2], "manifest_file")

    @property
    def sequence(self):
        """The sequence number of the next commit."""
        return self.expired_snapshots + len(self.snapshots) + 1

    def write(self, path, content=b"", size=None):
        """Writes a file that is as old as the table, and returns its location. A size extends it to a sparse file."""
        name = f"{self.directory}/{path}"
        if not os.path.isdir(parent := os.path.dirname(name)):
            os.makedirs(parent)
        with open(name, "wb") as file:
            file.write(content)
            file.truncate(size)
        os.utime(name, (self.created, self.created))
        return f"{self.location}/{path}"

    def _data_file(self, partition, count, encoded_metrics, content=DATA):
        directory, value = (f"data/part={partition}", PRESENT + long(partition)) if self.spec else ("data", b"")
        path = f"{directory}/00000-0-{random.getrandbits(128):032x}.parquet"
        record = b"".join((long(content), binary(f"{self.location}/{path}".encode()), binary(b"PARQUET"), value, encoded_metrics))
        return DataFile(path, partition, count, record)

    def parquet_files(self, query, rows_per_file):
        """Writes the result of rows.query, and yields the files."""
        data = duckdb.sql(query).to_arrow_table()
        data = data.cast(pyarrow.schema(field.with_metadata({"PARQUET:field_id": str(i)}) for i, field in enumerate(data.schema, 1)))
        ranges = ", ".join(f"[min({name}), max({name})]" for name in rows.COLUMNS)
        all_bounds = duckdb.sql(f"SELECT {ranges} FROM data GROUP BY id // {rows_per_file} ORDER BY min(id)").fetchall()

        for i, bounds in enumerate(all_bounds):
            sink, footers = pyarrow.BufferOutputStream(), []
            pyarrow.parquet.write_table(data.slice(i * rows_per_file, rows_per_file), sink, compression="zstd", store_schema=False,
                                        use_dictionary=["part"], metadata_collector=footers)
            content, group = sink.getvalue(), footers[0].row_group(0)
            column_sizes = [group.column(column).total_compressed_size for column in range(len(bounds))]
            file = self._data_file(bounds[0][0], rows_per_file, metrics(rows.COLUMNS.values(), rows_per_file, len(content), column_sizes, bounds))
            self.write(file.path, content)
            yield file

    def imaginary_files(self, parts, size):
        """Yields a file of about the given size for each value of the first column, without writing it."""
        # The statistics repeat too rarely to help compression. Like Iceberg's, they cover at most 100 columns.
        types, marker, variants = self.types[:100], 0x7ABBCCDD, []
        for _ in range(1009):
            column_sizes = [round(size / len(types) * random.uniform(0.8, 1.2)) for _ in types]
            count = sum(column_sizes) // 50
            bounds = [(marker, marker), *(sorted([random_value(kind), random_value(kind)]) for kind in types[1:])]
            variants.append((count, sum(column_sizes), metrics(types, count, sum(column_sizes), column_sizes, bounds).split(encode_int(marker))))

        for i, part in enumerate(parts):
            count, exact_size, pieces = variants[i % len(variants)]
            yield self._data_file(part, count, encode_int(part).join(pieces))._replace(size=exact_size)

    def links(self, file, count):
        """Yields further data files that are hard links to a written file."""
        for i in range(count):
            path = f"{file.path.removesuffix('.parquet')[:-8]}{i:08x}.parquet"  # The record has the length of the path.
            os.link(f"{self.directory}/{file.path}", f"{self.directory}/{path}")
            yield file._replace(path=path, record=file.record.replace(file.path.encode(), path.encode()))

    def imaginary_deletes(self, files):
        """Yields a position delete file for one row of each data file, without writing it."""
        for file in files:
            bound = optional_array([long(FILE_PATH_FIELD) + binary(f"{self.location}/{file.path}".encode())])
            yield self._data_file(file.partition, 1, long(1) + long(1500) + NULL * 4 + bound * 2 + NULL * 4, POSITION_DELETES)

    def equality_deletes(self, partition, ids, is_imaginary=False):
        """Returns an equality delete file for a list of IDs. It has no bounds, so it applies to all older files of its partition."""
        content = b" " * 1500
        if not is_imaginary:
            sink, field = pyarrow.BufferOutputStream(), pyarrow.field("id", pyarrow.int64(), metadata={"PARQUET:field_id": str(ID_FIELD)})
            pyarrow.parquet.write_table(pyarrow.table([ids], pyarrow.schema([field])), sink, compression="zstd", store_schema=False)
            content = sink.getvalue()

        file = self._data_file(partition, len(ids), long(len(ids)) + long(len(content)) + NULL * 8 + optional_array([long(ID_FIELD)]) + NULL, EQUALITY_DELETES)
        if not is_imaginary:
            self.write(file.path, content)
        return file

    def manifest(self, files, status=ADDED, sequences=None, kind=DATA):
        """Writes a manifest for the next commit. Files that it does not add need their sequence numbers."""
        snapshot = long(snapshot_id(self.sequence))
        if status == ADDED:
            prefixes = [long(status) + PRESENT + snapshot + NULL + NULL] * len(files)
        else:
            prefixes = [long(status) + PRESENT + (snapshot if status == DELETED else long(snapshot_id(s))) + (PRESENT + long(s)) * 2 for s in sequences]
        header = {"avro.schema": self._entry_schema, "schema": json.dumps(self.schemas[-1]), "content": "data" if kind == DATA else "deletes",
                  "partition-spec": json.dumps(self.spec), "partition-spec-id": 0}
        content = avro_file(header, [prefix + file.record for prefix, file in zip(prefixes, files)])
        location = self.write(f"metadata/{uuid.uuid4()}-m0.avro", content)

        totals, partitions = (len(files), sum(file.rows for file in files)), [file.partition for file in files]
        counts = [total if status == counted else 0 for total in totals for counted in (ADDED, EXISTING, DELETED)]
        no_nulls, no_nans = b"\0", PRESENT + b"\0"
        summary = no_nulls + no_nans + PRESENT + binary(encode_int(min(partitions))) + PRESENT + binary(encode_int(max(partitions)))
        spec_id, min_sequence = 0, min(sequences) if status == EXISTING else self.sequence
        numbers = len(content), spec_id, int(kind != DATA), self.sequence, min_sequence, snapshot_id(self.sequence), *counts
        record = binary(location.encode()) + b"".join(map(long, numbers)) + optional_array([summary] * len(self.spec)) + NULL
        return Manifest(0, 0, record) if status == DELETED or kind != DATA else Manifest(*totals, record)

    def commit(self, manifests, operation="append"):
        snapshot = {"snapshot-id": snapshot_id(self.sequence), "sequence-number": self.sequence}
        if self.snapshots:
            snapshot["parent-snapshot-id"] = self.snapshots[-1]["snapshot-id"]
        content = avro_file(snapshot | {"avro.schema": self._list_schema}, [manifest.record for manifest in reversed(manifests)])

        self.snapshots.append(snapshot | {
            "timestamp-ms": (self.created + self.sequence) * 1000, "schema-id": len(self.schemas) - 1,
            "manifest-list": self.write(f"metadata/snap-{snapshot['snapshot-id']}-1-{uuid.uuid4()}.avro", content),
            "summary": {"operation": operation, "total-data-files": str(sum(m.files for m in manifests)),
                        "total-records": str(sum(m.rows for m in manifests)), "total-delete-files": "0"},
        })

    def register(self, source, name="t"):
        """Writes the metadata file and adds the table to the input's catalog."""
        current = self.snapshots[-1]
        metadata = {
            "format-version": 2, "table-uuid": str(uuid.uuid4()), "location": self.location, "properties": {},
            "last-sequence-number": current["sequence-number"], "last-updated-ms": current["timestamp-ms"],
            "last-column-id": self.schemas[-1]["fields"][-1]["id"], "current-schema-id": len(self.schemas) - 1, "schemas": self.schemas,
            "last-partition-id": 999 + len(self.spec), "default-spec-id": 0, "partition-specs": [{"spec-id": 0, "fields": self.spec}],
            "default-sort-order-id": 0, "sort-orders": [{"order-id": 0, "fields": []}],
            "current-snapshot-id": current["snapshot-id"], "refs": {"main": {"type": "branch", "snapshot-id": current["snapshot-id"]}},
            "snapshots": self.snapshots, "metadata-log": [],
            "snapshot-log": [{key: snapshot[key] for key in ("snapshot-id", "timestamp-ms")} for snapshot in self.snapshots],
        }
        location = self.write(f"metadata/{len(self.snapshots):05}-{uuid.uuid4()}.metadata.json", json.dumps(metadata, separators=",:").encode())
        source.sql(f"INSERT INTO iceberg_tables (catalog_name, table_namespace, table_name, metadata_location) VALUES ('bench', 'db', '{name}', ?)", location)
