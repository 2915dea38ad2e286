package engine

import (
	"compactor/internal/iceberg/deletefile"
	"compactor/internal/parquet/column"
	"compactor/internal/parquet/splice"
)

// Faults corrupt rows inside the engine, so that tests can show that the checks detect it. The zero value
// injects nothing.
type Faults struct {
	// BeforeChunk receives each column chunk and its column path before the chunk is written.
	BeforeChunk func(path []string, chunk *column.Output)
	// BeforeRowGroup receives the input row groups that are about to be spliced into one or added to a sort, and
	// returns the row groups to use instead.
	BeforeRowGroup func([]splice.RowGroup) []splice.RowGroup
	// AfterHandover receives the decompressed pages of a chunk once package audit has hashed them, and returns those that
	// the writer gets.
	AfterHandover func(column.Contents) column.Contents
	// BeforeSortedBatch receives the sorted rows of each output row group, and returns the rows to write instead. It
	// must not modify its argument.
	BeforeSortedBatch func(*splice.Batch) *splice.Batch
	// AfterDeletes receives the deleted rows that a rewrite has found, by input path, and may change them.
	AfterDeletes func(map[string]*deletefile.Bitmap)
	// AfterTranslation receives the output positions of rows that other writers have deleted, and may change them.
	AfterTranslation func(deletefile.Positions)
}
