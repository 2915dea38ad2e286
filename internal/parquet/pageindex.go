package parquet

import (
	"bytes"
	"fmt"
)

// PageLocation is an entry of the offset index.
type PageLocation struct {
	Offset   int64 `thrift:"1,required"`
	Size     int32 `thrift:"2,required"` // including the header
	FirstRow int64 `thrift:"3,required"`
}

// ColumnIndex has the bounds of every data page of a column chunk.
type ColumnIndex struct {
	NullPages  []bool   `thrift:"1,required"`
	Min        [][]byte `thrift:"2,required"`
	Max        [][]byte `thrift:"3,required"`
	Order      int32    `thrift:"4,required"` // 0 unordered, 1 ascending, 2 descending
	NullCounts []int64  `thrift:"5"`
	NaNCounts  []int64  `thrift:"8"` // of a FLOAT or DOUBLE column; nil if they are unknown
}

type offsetIndex struct {
	Pages []PageLocation `thrift:"1,required"`
}

// AppendOffsetIndex appends the serialized offset index of the pages to b.
func AppendOffsetIndex(b []byte, pages []PageLocation) []byte {
	return appendThrift(b, &offsetIndex{pages})
}

// ReadOffsetIndex reads a serialized offset index.
func ReadOffsetIndex(b []byte) ([]PageLocation, error) {
	o := &offsetIndex{}
	if _, err := decodeThrift(b, o); err != nil {
		return nil, fmt.Errorf("read offset index: %w", err)
	}
	return o.Pages, nil
}

// ReadColumnIndex reads a serialized column index. Lists of different lengths are an error.
func ReadColumnIndex(b []byte) (*ColumnIndex, error) {
	c := &ColumnIndex{}
	if _, err := decodeThrift(b, c); err != nil {
		return nil, fmt.Errorf("read column index: %w", err)
	}
	if len(c.NullCounts) == 0 {
		c.NullCounts = nil
	}
	if len(c.NaNCounts) == 0 {
		c.NaNCounts = nil
	}
	n := len(c.NullPages)
	hasWrongCounts := (c.NullCounts != nil && len(c.NullCounts) != n) || (c.NaNCounts != nil && len(c.NaNCounts) != n)
	if len(c.Min) != n || len(c.Max) != n || hasWrongCounts {
		return nil, fmt.Errorf("read column index: %w: lists of different lengths", ErrCorrupt)
	}
	return c, nil
}

// Append appends the serialized index to b.
func (c *ColumnIndex) Append(b []byte) []byte { return appendThrift(b, c) }

// ToTypeDefinedOrder converts the index of a floating-point chunk without NaNs from TotalOrder. A lower bound of zero becomes
// -0, and an upper bound +0. That keeps the bounds of the pages in their order. It reports false, and leaves the index
// invalid, if a page has NaNs after all or an invalid bound.
func (c *ColumnIndex) ToTypeDefinedOrder(desc ColumnDescriptor) bool {
	for i, isNull := range c.NullPages {
		if isNull {
			continue
		}
		hasNaNs := c.NaNCounts != nil && c.NaNCounts[i] != 0
		if hasNaNs || !isValidBound(desc, c.Min[i]) || !isValidBound(desc, c.Max[i]) {
			return false
		}
		c.Min[i], c.Max[i] = normalizeZero(desc, c.Min[i], true), normalizeZero(desc, c.Max[i], false)
	}
	return true
}

// ForIndex returns a summary that is valid only for NewColumnIndex and does not retain long bounds.
// The exact bounds of pages with one long value each are twice as large as the decoded chunk.
func (s Summary) ForIndex(desc ColumnDescriptor) Summary {
	const keep = truncatedBoundBytes + 1 // The extra byte shows that a bound must be truncated.
	if desc.Type == ByteArray && !desc.SignedBytes && max(len(s.Min), len(s.Max)) > keep {
		s.Min = bytes.Clone(s.Min[:min(len(s.Min), keep)])
		s.Max = bytes.Clone(s.Max[:min(len(s.Max), keep)])
	}
	return s
}

// NewColumnIndex builds a column index from each page's summary and value count. It returns nil if
// a summary is unknown or cannot be represented, as for an all-NaN page.
func NewColumnIndex(desc ColumnDescriptor, pages []Summary, values []int) *ColumnIndex {
	out := &ColumnIndex{NullCounts: []int64{}}
	known := make([]Summary, 0, len(pages))
	for i, s := range pages {
		allNull := s.Nulls == int64(values[i])
		if s.Unknown || (s.Min == nil && !allNull) {
			return nil
		}

		low, high := []byte{}, []byte{}
		if s.Min != nil {
			var ok bool
			low, high, ok = truncateBounds(desc, s, truncatedBoundBytes)
			if !ok {
				return nil
			}
			// Copy the bounds, so that the index does not retain the inputs until the file is
			// closed.
			low, high = append([]byte{}, low...), append([]byte{}, high...)
			known = append(known, Summary{Min: low, Max: high})
		}

		out.NullPages = append(out.NullPages, s.Min == nil)
		out.Min, out.Max = append(out.Min, low), append(out.Max, high)
		out.NullCounts = append(out.NullCounts, s.Nulls)
	}
	out.Order = boundaryOrder(desc, known)
	return out
}

// boundaryOrder returns the value of ColumnIndex.Order. Pages are ascending or descending only if
// both their lower and upper bounds are.
func boundaryOrder(desc ColumnDescriptor, pages []Summary) int32 {
	ascending, descending := true, true
	for i := 1; i < len(pages); i++ {
		low := CompareValues(desc, pages[i-1].Min, pages[i].Min)
		high := CompareValues(desc, pages[i-1].Max, pages[i].Max)
		ascending = ascending && low <= 0 && high <= 0
		descending = descending && low >= 0 && high >= 0
	}

	switch {
	case ascending:
		return 1
	case descending:
		return 2
	default:
		return 0
	}
}
