package engine

import (
	"context"

	"compactor/internal/parquet/column"
	"compactor/internal/parquet/splice"
)

// Faults corrupt rows inside the engine, so that tests can show that the checks detect it. The zero value
// injects nothing.
type Faults struct {
	// BeforeChunk receives each column chunk and its column path before the chunk is written.
	BeforeChunk func(path []string, chunk *column.Output)
	// BeforeRowGroup replaces the input row groups that are about to be spliced into one.
	BeforeRowGroup func([]splice.RowGroup) []splice.RowGroup
	// BeforeSortedBatch replaces each row group that has been sorted. It must not modify its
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
