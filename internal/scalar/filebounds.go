package scalar

import "github.com/apache/iceberg-go"

// FieldBounder is a data file that can look up the bounds of one column, without building the maps for all columns.
type FieldBounder interface {
	// FieldBounds is like BoundsOf.
	FieldBounds(fieldID int) (lower, upper []byte)
}

// BoundsOf returns the encoded bounds of a column in a file. A missing bound is nil. The caller must not modify them.
func BoundsOf(df iceberg.DataFile, fieldID int) (lower, upper []byte) {
	if f, ok := df.(FieldBounder); ok {
		return f.FieldBounds(fieldID)
	}
	return df.LowerBoundValues()[fieldID], df.UpperBoundValues()[fieldID]
}
