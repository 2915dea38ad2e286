// Package rowsort orders rows by an Iceberg sort order or along a space-filling curve.
//
// An Order is a list of keys, each with a column (possibly a struct field), a transform, a direction
// and a null order. It comes from table metadata (FromTable) or a string (Parse). A row's keys are
// encoded as one byte string, so sorting, merging and checking need only a bytewise comparison.
//
// Order.Encoder computes the keys from PLAIN Parquet values, and Keys.SortedRows turns them into a
// permutation with a stable radix sort. Package splice applies that permutation to its columns.
//
// # How values compare
//
// Numbers compare by value. Floats use the IEEE 754 total order, which puts -NaN before -infinity,
// -0 before +0, and NaN after +infinity. Strings (as UTF-8), binary, fixed and UUID values compare
// as unsigned bytes. False sorts before true. Nulls sort first or last regardless of direction, and
// the fields of a null struct are null.
package rowsort
