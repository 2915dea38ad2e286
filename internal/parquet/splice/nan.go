package splice

import (
	"compactor/internal/parquet"
	"compactor/internal/parquet/schema"
)

// WithNaNs returns the row group with its file's NaN counts attached, by field ID. A missing entry
// means that the count is unknown.
func (rg RowGroup) WithNaNs(counts map[int]int64) RowGroup {
	rg.fileNaNs = counts
	return rg
}

// hasNoNaNs reports whether a column is known to have no NaNs.
func (rg RowGroup) hasNoNaNs(c schema.Column) bool {
	n, known := rg.fileNaNs[c.ID]
	return known && n == 0
}

// mustCountNaNs reports whether a column must be read to keep its NaN count. The file's count does
// not tell how many NaNs are in this row group.
func (rg RowGroup) mustCountNaNs(c schema.Column) bool {
	return needsNaNCount(c) && rg.fileNaNs[c.ID] != 0
}

// needsNaNCount reports whether a column has a NaN count in manifests. As in the general engine,
// columns inside lists and maps do not.
func needsNaNCount(c schema.Column) bool {
	return c.Descriptor.MaxRep == 0 && (c.Descriptor.Type == parquet.Float || c.Descriptor.Type == parquet.Double)
}

// NaNs returns the output's NaN counts by field ID. It omits a column if it was copied server-side from a
// file whose count is unknown.
func (w *Writer) NaNs() map[int]int64 {
	counts := make(map[int]int64)
	for i, c := range w.columns {
		total, known := int64(0), needsNaNCount(c)
		for _, group := range w.chunks {
			total, known = total+group[i].NaNs, known && !group[i].NaNsUnknown
		}
		if known {
			counts[c.ID] = total
		}
	}
	return counts
}

// removeNaNBounds removes the bounds of chunks with NaNs from the footer, and reports whether there
// were any. Bounds exclude NaN, but readers such as PyArrow and DuckDB assume that they cover all values.
func (w *Writer) removeNaNBounds() (removed bool) {
	for i, group := range w.chunks {
		for c, chunk := range group {
			if chunk.NaNs > 0 {
				w.meta.RowGroups[i].Columns[c].Meta.Statistics = &parquet.Statistics{NullCount: chunk.Statistics.NullCount}
				removed = true
			}
		}
	}
	return removed
}
