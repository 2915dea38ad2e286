// Package column builds Parquet column chunks from the pages of other chunks.
//
// Bin-packing, applying deletes and sorting differ only in which rows go where. They share one
// pipeline, whose intermediate form is a Vector:
//
//	decode   A page becomes a pool of values and one 32-bit slot per value or null. The
//	         pool of a dictionary-encoded page is its dictionary, which is not expanded.
//	         A page with very many entries becomes several such batches, one at a time.
//	adapt    Types are promoted, and defaults and row lineage are filled in (Transform).
//	arrange  Slots are dropped (Selection) or permuted (Vector.Take). Values stay in place.
//	encode   The values that slots still refer to are encoded and compressed, once.
//
// A page that the pipeline would not improve bypasses it: Build moves its compressed bytes to the
// output. That relies on these rules of the Parquet specification:
//
//   - Each data page has its own encoding and version (parquet.thrift, PageHeader).
//   - Levels never refer to another page (README.md, Data Pages).
//   - A chunk has one codec and at most one dictionary page, which comes first.
//
// Errors in the input are a parquet.UnsupportedError or wrap parquet.ErrCorrupt. They name the
// file but not the column. Different columns may be processed concurrently.
package column
