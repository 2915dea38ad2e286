package splice

import (
	"compactor/internal/parquet"
	"compactor/internal/parquet/column"
	"compactor/internal/parquet/schema"
)

// Metrics describes a finished output.
type Metrics struct {
	Size, Rows   int64
	SplitOffsets []int64
	Columns      []ColumnMetrics
	Pages        column.Counts
}

// ColumnMetrics describes one column of an output.
type ColumnMetrics struct {
	schema.Column

	Size, Values, Nulls, NaNs int64
	// HasNaNCount is set for a floating-point column outside lists and maps, unless a chunk was copied
	// server-side from a file whose count is unknown.
	HasNaNCount bool
	// Min and Max are PLAIN-encoded and ignore NaNs. They are nil unless they cover all other values.
	Min, Max []byte
	Box      column.Box
}

func (w *Writer) metrics() Metrics {
	m := Metrics{Size: w.off, Rows: w.meta.NumRows, Pages: w.counts}
	for _, g := range w.meta.RowGroups {
		m.SplitOffsets = append(m.SplitOffsets, g.Columns[0].Meta.Start())
	}

	for i, c := range w.columns {
		total, bounds := ColumnMetrics{Column: c, HasNaNCount: needsNaNCount(c)}, parquet.Summary{}
		for _, group := range w.chunks {
			chunk := group[i]
			nulls := *chunk.Statistics.NullCount
			total.Size, total.Values, total.Nulls, total.NaNs = total.Size+chunk.Size, total.Values+chunk.Values, total.Nulls+nulls, total.NaNs+chunk.NaNs
			total.HasNaNCount = total.HasNaNCount && !chunk.NaNsUnknown
			total.Box.Union(chunk.Box)

			isUnbounded := chunk.Statistics.Min == nil && chunk.Values > nulls+chunk.NaNs
			bounds = parquet.MergeSummaries(c.Descriptor, bounds, parquet.Summary{Min: chunk.Statistics.Min, Max: chunk.Statistics.Max, Unknown: isUnbounded})
		}
		total.Min, total.Max = bounds.Min, bounds.Max
		m.Columns = append(m.Columns, total)
	}
	return m
}
