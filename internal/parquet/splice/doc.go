// Package splice rewrites Parquet files column by column, without assembling rows. It moves encoded
// pages into full-size row groups where it can, which we call splicing, and encodes the rest.
//
// A File is an input file, and a RowGroup is a selection of the rows in one of its row groups. A Builder
// turns row groups, or the batches of a Sorter, into an output row group in memory. A Writer appends those
// to an output file. The related packages are:
//
//	parquet    the file format: metadata, pages, encodings, statistics, compression
//	column     moves, decodes, arranges and encodes the pages of one column
//	schema     maps the table's fields to a file's columns
//	shredding  converts variants between the columns that files choose for them
//
// # Unsupported input
//
// Input that cannot be rewritten safely yields a parquet.UnsupportedError. Corrupt input yields
// parquet.ErrCorrupt or parquet.ErrChecksum.
//
// # Guarantees
//
// A Builder preserves row order. A Sorter is stable and checks its own output. Rows and values are
// counted from the pages, using the levels of repeated columns, and checked against the footers.
// Deleted rows and dropped columns remain in no page, dictionary, statistic or gap. Statistics are exact:
// they are merged from trusted statistics or computed from the values. A moved page may never be decoded,
// so corruption in its values is reliably detected only if the page has a checksum.
package splice
