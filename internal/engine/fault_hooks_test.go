package engine

import (
	"sync/atomic"

	"github.com/apache/arrow-go/v18/arrow"
	"github.com/apache/arrow-go/v18/arrow/array"
	"github.com/apache/arrow-go/v18/arrow/memory"
)

// dropRow returns a BeforeWrite hook that drops the last row of the first batch.
func dropRow() func(arrow.RecordBatch) arrow.RecordBatch {
	return onFirstBatch(func(rec arrow.RecordBatch) arrow.RecordBatch { return rec.NewSlice(0, rec.NumRows()-1) })
}

// repeatRow returns a BeforeWrite hook that duplicates the first row of the first batch and drops
// its last row, so the row count does not change.
func repeatRow() func(arrow.RecordBatch) arrow.RecordBatch {
	return onFirstBatch(func(rec arrow.RecordBatch) arrow.RecordBatch {
		cols := make([]arrow.Array, rec.NumCols())
		for i, col := range rec.Columns() {
			cols[i] = concat(array.NewSlice(col, 0, 1), array.NewSlice(col, 0, rec.NumRows()-1))
		}
		return withColumns(rec, cols)
	})
}

// swapHalves returns a BeforeWrite hook that swaps the two halves of a column, as if two pages had
// been written in the wrong order. The column keeps all of its values.
func swapHalves(column int) func(arrow.RecordBatch) arrow.RecordBatch {
	return onFirstBatch(func(rec arrow.RecordBatch) arrow.RecordBatch {
		half := rec.NumRows() / 2
		cols := make([]arrow.Array, rec.NumCols())
		for i, col := range rec.Columns() {
			if i == column {
				cols[i] = concat(array.NewSlice(col, half, rec.NumRows()), array.NewSlice(col, 0, half))
			} else {
				cols[i] = col
			}
		}
		return withColumns(rec, cols)
	})
}

// onFirstBatch returns a hook that applies transform to the first batch with at least two rows.
func onFirstBatch(transform func(arrow.RecordBatch) arrow.RecordBatch) func(arrow.RecordBatch) arrow.RecordBatch {
	var done atomic.Bool
	return func(rec arrow.RecordBatch) arrow.RecordBatch {
		if rec.NumRows() < 2 || done.Swap(true) {
			return rec
		}
		return transform(rec)
	}
}

// withColumns returns a batch with the schema of rec and the given columns.
func withColumns(rec arrow.RecordBatch, cols []arrow.Array) arrow.RecordBatch {
	return array.NewRecordBatch(rec.Schema(), cols, int64(cols[0].Len()))
}

// concat joins arrays. Concatenation fails only if their types differ, which is impossible for
// slices of the same column.
func concat(parts ...arrow.Array) arrow.Array {
	out, err := array.Concatenate(parts, memory.DefaultAllocator)
	if err != nil {
		parts[0].Retain()
		return parts[0]
	}
	return out
}
