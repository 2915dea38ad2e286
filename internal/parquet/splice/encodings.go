package splice

import (
	"compactor/internal/parquet"
	"compactor/internal/parquet/column"
)

// Encodings holds column.SpecialEncodings by the name of the output column. It has no empty sets.
type Encodings map[string]parquet.EncodingSet

// Encodings returns the special encodings that occur in each top-level primitive column of the file. It leaves out
// nested columns, where the inputs do not show that a reader supports an encoding. For example, Polars reads deltas
// in a required field of a struct only if all pages or none have nulls.
func (f *File) Encodings() Encodings {
	found := Encodings{}
	for _, rg := range f.RowGroups() {
		for i, c := range f.Schema.Columns() {
			if m := rg.storedChunk(i); m != nil && len(c.Path) == 1 && column.SpecialEncodings(m) != 0 {
				found[c.Name()] |= column.SpecialEncodings(m)
			}
		}
	}
	return found
}

// Intersect removes the encodings that other lacks.
func (e Encodings) Intersect(other Encodings) {
	for name := range e {
		e[name] &= other[name]
		if e[name] == 0 {
			delete(e, name)
		}
	}
}

// HasAllowedEncodings reports whether an output may have the pages of the row group, as far as the footer shows.
func (rg RowGroup) HasAllowedEncodings(o *Options) bool {
	for i, c := range rg.File.Schema.Columns() {
		if m := rg.storedChunk(i); m != nil && !o.columnOptions(c).AllowsChunk(c.Descriptor, m) {
			return false
		}
	}
	return true
}

// ExpandsDeltas reports whether a column loses a delta encoding in the output, and may therefore grow by any factor.
func (rg RowGroup) ExpandsDeltas(o *Options) bool {
	for i, c := range rg.File.Schema.Columns() {
		if m := rg.storedChunk(i); m != nil && o.columnOptions(c).ExpandsDeltas(column.SpecialEncodings(m)) {
			return true
		}
	}
	return false
}

// storedChunk returns the metadata of the chunk that has the values of an output column, or nil if there is none.
func (rg RowGroup) storedChunk(i int) *parquet.ColumnMetaData {
	origin := rg.File.origins[i]
	if origin.Source < 0 || origin.Ancestor != nil {
		return nil
	}
	return rg.metadata().Columns[origin.Source].Meta
}
