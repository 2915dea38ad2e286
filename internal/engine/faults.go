package engine

import (
	"github.com/apache/arrow-go/v18/arrow"

	"compactor/internal/parquet/column"
	"compactor/internal/parquet/splice"
)

// Faults corrupt rows inside the engines, so that tests can show that the checks detect it. The zero value
// injects nothing.
type Faults struct {
	// BeforeWrite replaces each batch of the general engine before it is written, and disables the splice
	// engine. It takes ownership of its argument, and the caller owns its result.
	BeforeWrite func(arrow.RecordBatch) arrow.RecordBatch
	// BeforeChunk receives each spliced column chunk and its column path before the chunk is written.
	BeforeChunk func(path []string, chunk *column.Output)
	// BeforeRowGroup replaces the input row groups that are about to be spliced into one.
	BeforeRowGroup func([]splice.RowGroup) []splice.RowGroup
	// BeforeSortedBatch replaces each row group that the splice engine has sorted. It must not modify its
	// argument.
	BeforeSortedBatch func(*splice.Batch) *splice.Batch
}
