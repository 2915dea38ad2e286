package splice

import (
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

// needsNaNCount reports whether a column has a NaN count in manifests. Columns inside lists and maps do not.
func needsNaNCount(c schema.Column) bool { return c.Descriptor.MaxRep == 0 && c.Descriptor.IsFloat() }
