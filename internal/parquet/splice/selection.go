package splice

import (
	"iter"

	"compactor/internal/parquet/column"
)

// WithoutRows returns the row group without the rows for which deleted, given the position in the
// file, returns true. The result may be empty.
func (rg RowGroup) WithoutRows(deleted func(pos int64) bool) RowGroup {
	rows := rg.metadata().NumRows
	earlier := rg.selection.Deleted
	rg.selection.Deleted = column.NewRowSet(rows)
	copy(rg.selection.Deleted, earlier)
	for row := range rows {
		if deleted(rg.firstRow + row) {
			rg.selection.Deleted.Add(row)
		}
	}
	return rg
}

// Split divides a loaded row group into at most n consecutive parts, none of them empty. The parts
// share the loaded bytes. It must not be called on a row group that is prepared for a copy.
func (rg RowGroup) Split(n int64) iter.Seq[RowGroup] {
	return func(yield func(RowGroup) bool) {
		part, end := rg, rg.selection.To
		step := (rg.StoredRows()-1)/max(1, n) + 1 // n may derive from corrupt sizes in the footer.
		for from := rg.selection.From; from < end; from += step {
			part.selection.From, part.selection.To = from, min(end, from+step)
			if part.Rows() > 0 && !yield(part) {
				return
			}
		}
	}
}

// cut divides a loaded row group after the given number of stored rows.
func (rg RowGroup) cut(rows int64) (before, after RowGroup) {
	before, after = rg, rg
	before.selection.To = rg.selection.From + rows
	after.selection.From = before.selection.To
	return before, after
}

// Halve divides rows into two or more parts, or returns nil for a single row. It keeps row groups whole if there
// are several.
func Halve(rowGroups []RowGroup) (parts [][]RowGroup) {
	if n := len(rowGroups); n > 1 {
		return [][]RowGroup{rowGroups[:n/2], rowGroups[n/2:]}
	}

	// One half may have only deleted rows.
	for n := int64(2); len(parts) < 2 && rowGroups[0].Rows() > 1; n *= 2 {
		parts = nil
		for part := range rowGroups[0].Split(n) {
			parts = append(parts, []RowGroup{part})
		}
	}
	return parts
}

// Rows returns the number of rows, excluding deleted rows.
func (rg RowGroup) Rows() int64 { return rg.selection.Len() }

// StoredRows returns the number of rows, including deleted rows.
func (rg RowGroup) StoredRows() int64 { return rg.selection.To - rg.selection.From }

// prorate scales a size of the entire row group to this part of it.
func (rg RowGroup) prorate(size int64) int64 {
	return int64(float64(rg.StoredRows()) / float64(rg.metadata().NumRows) * float64(size))
}
