// Package snapshot reads the live files of a snapshot, and decides which deletes apply to each data file
// and which delete files a commit may remove.
//
// A [Loader] reads successive snapshots of a table that fits in memory. A [Survey] indexes a table of any
// size in a temporary file, and divides it into batches with a Loader each.
//
// The package never opens a data file. It opens a position delete file only if the bounds do not show
// which data files it references. The bounds of DuckDB 1.5 only choose the files to rewrite; see [Snapshot.DeleteLoad].
package snapshot
