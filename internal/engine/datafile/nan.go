package datafile

import (
	"math"
	"slices"

	"github.com/apache/arrow-go/v18/arrow"
	"github.com/apache/arrow-go/v18/arrow/array"
	"github.com/apache/iceberg-go"
)

// NaNCounter counts the NaNs in an output file by field ID, excluding lists and maps. Footers do
// not record these counts, and iceberg-go (v0.7.0) does not compute them.
type NaNCounter map[int]int64

// Add counts the NaNs in rec, whose columns must be in the same order as the fields of sc.
func (c NaNCounter) Add(sc *iceberg.Schema, rec arrow.RecordBatch) {
	for i, f := range sc.Fields() {
		if i < int(rec.NumCols()) {
			c.addColumn(f, rec.Column(i), nil)
		}
	}
}

// addColumn counts the NaNs in a column, descending into structs. It ignores null slots.
func (c NaNCounter) addColumn(f iceberg.NestedField, values arrow.Array, parents []arrow.Array) {
	path := append(slices.Clone(parents), values)
	switch a := values.(type) {
	case *array.Struct:
		st, ok := f.Type.(*iceberg.StructType)
		if !ok || len(st.FieldList) != a.NumField() {
			return
		}
		for i, child := range st.FieldList {
			c.addColumn(child, a.Field(i), path)
		}
	case *array.Float32:
		c[f.ID] += countNaNs(a.Values(), path)
	case *array.Float64:
		c[f.ID] += countNaNs(a.Values(), path)
	}
}

func countNaNs[T float32 | float64](values []T, nullable []arrow.Array) (n int64) {
	for row, v := range values {
		if math.IsNaN(float64(v)) && !isNullAt(nullable, row) {
			n++
		}
	}
	return n
}

// filterNaNCounts returns the NaN counts of the columns for which df has value counts. It omits a
// count that exceeds the number of non-null values.
func filterNaNCounts(df iceberg.DataFile, nans map[int]int64) map[int]int64 {
	out := make(map[int]int64)
	values, nulls := df.ValueCounts(), df.NullValueCounts()
	for id, n := range nans {
		if total, counted := values[id]; counted && n <= total-nulls[id] {
			out[id] = n
		}
	}
	return out
}

// NaNPatterns detects whether a column, or a field nested in it, has NaNs with different signs or
// payloads. arrow-go (v18.8.0) maps all NaNs to the first one when it builds a dictionary. That is
// lossy: the sign determines a NaN's position in a sort order, and verification compares bits.
type NaNPatterns struct {
	first    uint64
	children []NaNPatterns
}

// Observe scans values and reports whether any NaN differs from the first one seen in its field.
func (n *NaNPatterns) Observe(values arrow.Array) bool {
	switch a := values.(type) {
	case *array.Float32:
		for row, v := range a.Values() {
			if math.IsNaN(float64(v)) && a.IsValid(row) && n.observeBits(uint64(math.Float32bits(v))) {
				return true
			}
		}
	case *array.Float64:
		for row, v := range a.Values() {
			if math.IsNaN(v) && a.IsValid(row) && n.observeBits(math.Float64bits(v)) {
				return true
			}
		}
	case *array.Struct:
		for i := range a.NumField() {
			if n.Child(i).Observe(a.Field(i)) {
				return true
			}
		}
	case array.ListLike:
		return n.Child(0).Observe(listElements(a))
	}
	return false
}

// observeBits records the first NaN and reports whether bits differs from it.
func (n *NaNPatterns) observeBits(bits uint64) bool {
	if n.first == 0 { // Zero is never a NaN, so it means unset.
		n.first = bits
	}
	return bits != n.first
}

// Child returns the state of the i-th column or nested field, creating it if necessary.
func (n *NaNPatterns) Child(i int) *NaNPatterns {
	for len(n.children) <= i {
		n.children = append(n.children, NaNPatterns{})
	}
	return &n.children[i]
}

// isNullAt reports whether row is null in any of arrays, which are a field and its parent structs.
func isNullAt(arrays []arrow.Array, row int) bool {
	return slices.ContainsFunc(arrays, func(a arrow.Array) bool { return a.IsNull(row) })
}
