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

// columnTotal accumulates the chunks of one column.
type columnTotal struct {
	leaf              parquet.SchemaElement
	metrics           ColumnMetrics
	bounds            parquet.Summary
	lacksUsableBounds bool // in any chunk
}

func newColumnTotals(s *schema.Schema) []columnTotal {
	totals := make([]columnTotal, 0, len(s.Columns()))
	for _, e := range s.Elements()[1:] {
		if e.IsLeaf() {
			c := s.Columns()[len(totals)]
			totals = append(totals, columnTotal{leaf: e, metrics: ColumnMetrics{Column: c, HasNaNCount: needsNaNCount(c)}})
		}
	}
	return totals
}

func (t *columnTotal) add(chunk *column.Output) {
	m := &t.metrics
	s := chunk.Statistics
	m.Size += chunk.Size
	m.Values += chunk.Values
	m.Nulls += *s.NullCount
	m.NaNs += chunk.NaNs
	m.HasNaNCount = m.HasNaNCount && !chunk.NaNsUnknown
	m.Box.Union(chunk.Box)

	isUnbounded := s.Min == nil && chunk.Values > *s.NullCount+chunk.NaNs
	t.bounds = parquet.MergeSummaries(m.Descriptor, t.bounds, parquet.Summary{Min: s.Min, Max: s.Max, Unknown: isUnbounded})
	m.Min, m.Max = t.bounds.Min, t.bounds.Max
	t.lacksUsableBounds = t.lacksUsableBounds || lacksUsableBounds(t.leaf, chunk)
}

func (w *Writer) metrics() Metrics {
	m := Metrics{Size: w.off, Rows: w.meta.NumRows, Pages: w.counts}
	for _, g := range w.sealed {
		m.SplitOffsets = append(m.SplitOffsets, g.start)
	}
	for i := range w.totals {
		m.Columns = append(m.Columns, w.totals[i].metrics)
	}
	return m
}
