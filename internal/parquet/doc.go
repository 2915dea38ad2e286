// Package parquet implements the parts of the Parquet format (2.12) that are needed to move encoded
// pages: Thrift metadata, page layout, statistics, compression, and the RLE and delta encodings.
//
// Other libraries do not preserve whether a checksum, null count or exactness flag was present.
// This package represents such optional fields as pointers or nil slices, in its own structs for
// parquet-go's Thrift codec.
//
// # Untrusted input
//
// Every length, count, width and offset is checked against the available bytes and the caller's
// expectation before memory is allocated; a long Thrift list grows as its elements are read. A page
// never decompresses beyond the size in its header.
// Nesting depth is limited. Redundant value and row counts must agree. Unknown fields are skipped
// for forward compatibility.
//
// # Rules from the specification
//
//   - A checksum covers the stored page body, excluding the header (README.md, Checksumming).
//   - V1 data pages compress levels and values together and prefix each level stream with its
//     length. V2 pages store levels uncompressed and start at a row boundary (parquet.thrift,
//     DataPageHeader and DataPageHeaderV2; Encodings.md, RLE).
//   - Definition or repetition levels are omitted if their maximum is 0.
//   - Levels, dictionary indices and booleans use the RLE/bit-packing hybrid (Encodings.md).
//   - DELTA_BINARY_PACKED, DELTA_LENGTH_BYTE_ARRAY and DELTA_BYTE_ARRAY consist of deltas, lengths
//     and bytes (Encodings.md). The bytes are copied without interpretation.
//   - Bounds use the type's sort order or the IEEE 754 total order (parquet.thrift, ColumnOrder). Bounds are not
//     trusted if they are inexact, NaN or the wrong size, or if the column has no column order. The deprecated
//     min and max fields have no defined order and are ignored.
package parquet
