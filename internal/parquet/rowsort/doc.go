// Package rowsort orders rows by an Iceberg sort order or along a space-filling curve.
//
// An Order is a list of keys, each with a column (possibly a struct field), a transform, a direction
// and a null order. It comes from table metadata (FromTable) or a string (Parse). A row's keys are
// encoded as one byte string, so sorting, merging and checking need only a bytewise comparison.
//
// Arrow arrays and PLAIN Parquet values (Order.PlainEncoder) yield the same keys. Keys.SortedRows
// turns keys into a permutation with a stable radix sort. The splice engine applies that
// permutation to its own columns. The general engine uses a Sorter.
//
// A Sorter is a stable external merge sort of Arrow record batches in bounded memory.
// It sorts each batch on arrival. When memory is full, it
// merges the batches into a run and spills the run to a file. Finally it merges the runs. Spill
// files use the compressed Arrow IPC format. They are unlinked before the first write, so the
// operating system frees them even after a crash.
//
// A Checker finds rows that are out of order. It recomputes the keys and shares no state with the
// Sorter.
//
// # How values compare
//
// Numbers compare by value. Floats use the IEEE 754 total order, which puts -NaN before -infinity,
// -0 before +0, and NaN after +infinity. Strings (as UTF-8), binary, fixed and UUID values compare
// as unsigned bytes. False sorts before true. Nulls sort first or last regardless of direction, and
// the fields of a null struct are null.
package rowsort
