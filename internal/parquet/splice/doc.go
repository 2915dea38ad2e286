// Package splice rewrites Parquet files column by column, without assembling rows. It moves encoded
// pages into full-size row groups where it can, which we call splicing, and encodes the rest.
//
// A File is an input file, and a RowGroup is a selection of the rows in one of its row groups. A
// Writer concatenates row groups into an output file, or writes the batches of a Sorter.
// A Scanner decodes a file's pages to check them. The subpackages are:
//
//	parquet  the file format: metadata, pages, encodings, statistics, compression
//	column   moves, decodes, arranges and encodes the pages of one column
//	schema   maps the table's fields to a file's columns
//
// # Unsupported input
//
// Input that cannot be spliced safely yields a parquet.UnsupportedError. The general engine then
// rewrites the file group from the start. Corrupt input is also an error. Only a checksum mismatch
// must not be hidden by falling back to another engine.
//
// # Guarantees
//
// A Writer preserves row order. A Sorter is stable and checks its own output. Rows and values are
// counted from the pages, using the levels of repeated columns, and checked against the footers.
// Deleted values remain in no page, dictionary or statistic. Statistics are exact: they are merged
// from trusted statistics or computed from the values. A moved page may never be decoded, so
// corruption in its values is reliably detected only if the page has a checksum.
package splice
