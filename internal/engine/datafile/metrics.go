package datafile

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"math"
	"unicode/utf8"

	"github.com/apache/iceberg-go"

	"compactor/internal/iceberg/property"
	"compactor/internal/parquet"
	"compactor/internal/parquet/shredding"
	"compactor/internal/parquet/splice"
)

// Output holds what NewDataFile needs to know about a written data file besides its metrics: where the file belongs in
// the table, and which metrics to record.
type Output struct {
	Path        string
	Spec        iceberg.PartitionSpec
	Partition   map[int]any // values by partition field ID
	SortOrderID int
	// Modes has the Iceberg metrics mode of each field by ID, such as "counts" or "truncate(16)". A field that is not
	// in Modes has DefaultMode.
	Modes       map[int]string
	DefaultMode string
}

// NewDataFile returns the description of a written data file for its manifest entry. It records those of the metrics m
// that each column's metrics mode allows. Like Iceberg Java, it records no bounds for fields inside lists and maps.
func NewDataFile(o Output, m splice.Metrics) (iceberg.DataFile, error) {
	sizes := map[int]int64{}
	values := map[int]int64{}
	nulls := map[int]int64{}
	nans := map[int]int64{}
	lower, upper := map[int][]byte{}, map[int][]byte{}
	for _, c := range m.Columns {
		mode, found := o.Modes[c.ID]
		if !found {
			mode = o.DefaultMode
		}
		if c.Type == nil || mode == "none" {
			continue
		}

		sizes[c.ID] = c.Size
		values[c.ID] = c.Values
		nulls[c.ID] = c.Nulls
		if c.HasNaNCount {
			nans[c.ID] = c.NaNs
		}
		if mode == "counts" || c.Descriptor.MaxRep > 0 {
			continue
		}

		low, high := bounds(c, property.TruncateLength(mode))
		if v := c.Variant(); v != nil && v.Output.IsShredded() {
			var err error
			if low, high, err = variantBounds(v.Output, m.Columns[v.First:], property.TruncateLength(mode)); err != nil {
				return nil, fmt.Errorf("describe output %s: %w", o.Path, err)
			}
		}
		if low != nil {
			lower[c.ID] = low
		}
		if high != nil {
			upper[c.ID] = high
		}
	}

	b, err := iceberg.NewDataFileBuilder(o.Spec, iceberg.EntryContentData, o.Path, iceberg.ParquetFile, o.Partition, nil, nil, m.Rows, m.Size)
	if err != nil {
		return nil, fmt.Errorf("describe output %s: %w", o.Path, err)
	}
	return b.ColumnSizes(sizes).ValueCounts(values).NullValueCounts(nulls).NaNValueCounts(nans).
		LowerBoundValues(lower).UpperBoundValues(upper).SplitOffsets(m.SplitOffsets).SortOrderID(o.SortOrderID).Build(), nil
}

// bounds returns the lower and upper bound of a column as a manifest stores them. A bound is nil if it must be omitted.
// Strings and binary values are truncated to the given length, unless that is 0.
func bounds(c splice.ColumnMetrics, length int) (lower, upper []byte) {
	if box := c.Box; box.HasPoints && !box.Unknown {
		return encodePoint(box.MinX, box.MinY), encodePoint(box.MaxX, box.MaxY)
	}
	if c.Min == nil || c.Variant() != nil {
		return nil, nil
	}
	return adjustBounds(c.Type, c.AppendSerialized([]byte{}, c.Min), c.AppendSerialized([]byte{}, c.Max), length)
}

// adjustBounds prepares the serialized minimum and maximum of a column of type t for a manifest. It truncates strings
// and binary values to the given length, unless that is 0. It returns nil for a bound that readers would misinterpret,
// or that cannot be truncated. It may modify upper.
func adjustBounds(t iceberg.Type, lower, upper []byte, length int) (_, _ []byte) {
	switch t.(type) {
	case iceberg.UUIDType:
		if parquet.UUIDBoundsAreAmbiguous(lower, upper) {
			return nil, nil
		}
	case iceberg.StringType:
		return truncateStrings(lower, upper, length)
	case iceberg.BinaryType:
		return truncateBinary(lower, upper, length)
	}
	return lower, upper
}

// variantBounds returns the manifest bounds of a shredded variant column, each of which is a variant object with a
// value per shredded field. columns has the metrics of the file's Parquet columns, starting with the variant's first.
// As in Iceberg Java, a field has bounds only if its typed_value column holds all of its values, and none is NaN.
//
// If no field qualifies, the bounds are empty objects. Once a table no longer requests shredding, Spark recognizes a
// shredded file only by its bounds, and fails to read it without them.
func variantBounds(layout *shredding.Layout, columns []splice.ColumnMetrics, length int) (lower, upper []byte, err error) {
	var lows, highs []shredding.Bound
	for _, f := range layout.Fields() {
		typed := columns[f.Typed.Column]
		untyped := columns[f.Untyped.Column]
		hasOneType := untyped.Nulls == untyped.Values || shredding.IsNull(untyped.Max)
		mayHaveNaNs := typed.Descriptor.IsFloat() && (!typed.HasNaNCount || typed.NaNs > 0)
		if typed.Min == nil || !hasOneType || mayHaveNaNs {
			continue
		}

		if low, high := adjustBounds(byteType(f.Typed), typed.Min, bytes.Clone(typed.Max), length); low != nil && high != nil {
			lows = append(lows, shredding.Bound{Field: f, Value: low})
			highs = append(highs, shredding.Bound{Field: f, Value: high})
		}
	}

	if lower, err = shredding.EncodeBounds(lows); err != nil {
		return nil, nil, err
	}
	upper, err = shredding.EncodeBounds(highs)
	return lower, upper, err
}

// byteType returns the Iceberg type of leaf if that Parquet column holds strings, UUIDs or binary values, and nil
// otherwise. Only for those types may adjustBounds have to truncate or omit a bound.
func byteType(leaf *parquet.Node) iceberg.Type {
	switch kind := leaf.Logical.Kind; {
	case kind == parquet.LogicalString:
		return iceberg.StringType{}
	case kind == parquet.LogicalUUID:
		return iceberg.UUIDType{}
	case kind != parquet.LogicalDecimal && *leaf.Type == parquet.ByteArray:
		return iceberg.BinaryType{}
	}
	return nil
}

// encodePoint serializes a corner of a bounding box as the bound of a geometry or geography column.
func encodePoint(x, y float64) []byte {
	return binary.LittleEndian.AppendUint64(binary.LittleEndian.AppendUint64(nil, math.Float64bits(x)), math.Float64bits(y))
}

// truncateStrings shortens string bounds to length characters, unless length is 0. A shortened upper bound is
// incremented so that it remains a bound: with a length of 3, "apple" and "melon" become "app" and "mem". Both results
// are nil if either bound is not UTF-8, which Iceberg Java cannot decode.
func truncateStrings(lower, upper []byte, length int) (_, _ []byte) {
	if !utf8.Valid(lower) || !utf8.Valid(upper) {
		return nil, nil
	}
	prefix := func(s []byte) []byte {
		characters := 0
		for i := range string(s) {
			characters++
			if length > 0 && characters > length {
				return s[:i]
			}
		}
		return s
	}

	if short := prefix(upper); len(short) < len(upper) {
		upper = parquet.IncrementPrefix(short)
	}
	return prefix(lower), upper
}

// truncateBinary shortens binary bounds to length bytes, unless length is 0. A shortened upper bound is incremented in
// place so that it remains a bound. It is nil if that is impossible, because all of its bytes are 0xff.
func truncateBinary(lower, upper []byte, length int) (_, _ []byte) {
	if length == 0 {
		return lower, upper
	}
	lower = lower[:min(len(lower), length)]
	if len(upper) <= length {
		return lower, upper
	}

	for upper = upper[:length]; bytes.HasSuffix(upper, []byte{0xff}); {
		upper = upper[:len(upper)-1]
	}
	if len(upper) == 0 {
		return lower, nil
	}
	upper[len(upper)-1]++
	return lower, upper
}
