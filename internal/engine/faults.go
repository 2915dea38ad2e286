package engine

import (
	"context"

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

type faultsKey struct{}

// ContextWithFaults lets a test of the binary pass faults through the public API, which has no option for them.
func ContextWithFaults(ctx context.Context, f Faults) context.Context {
	return context.WithValue(ctx, faultsKey{}, f)
}

// FaultsIn returns the faults of ContextWithFaults, or none.
func FaultsIn(ctx context.Context) Faults {
	f, _ := ctx.Value(faultsKey{}).(Faults)
	return f
}
