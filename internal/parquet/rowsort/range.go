package rowsort

import (
	"bytes"
	"math"
	"slices"

	"github.com/apache/iceberg-go"

	"compactor/internal/scalar"
)

// Range bounds the sort keys of a data file, based on its manifest entry. Every key is between Low
// and High, compared bytewise. The endpoints need not occur in the file, because string bounds are
// truncated and each column is bounded independently.
type Range struct {
	Low, High string
	// Known is false if the first column has no usable bounds. The range then covers all keys.
	Known bool
	// Tight is true if sorting cannot narrow the range: it holds a single key, or strings that
	// differ only beyond the truncation length.
	Tight bool
}

// Range returns the key range of df, which must have been read with its bounds. truncateLen returns
// the number of characters or bytes to which a column's bounds are truncated, or 0 for no limit.
func (o Order) Range(df iceberg.DataFile, truncateLen func(Key) int) Range {
	var low, high []byte
	out := Range{Known: true, Tight: true}
	for i, k := range o.Keys {
		first, last, same := k.bounds(df, truncateLen(k))
		if first == nil {
			out.Known = i > 0
			out.Tight = false
			high = append(high, math.MaxUint8)
			break
		}
		low, high = append(low, first...), append(high, last...)
		out.Tight = same
		if same && !bytes.Equal(first, last) {
			break // Later columns cannot narrow the range.
		}
	}
	out.Low, out.High = string(low), string(high)
	return out
}

// bounds returns the smallest and largest encoded value that df may contain, or nil if they are
// unknown. same is true if the metrics cannot distinguish the two.
func (k Key) bounds(df iceberg.DataFile, truncateLen int) (first, last []byte, same bool) {
	if k.Curve != nil || !k.Transform.PreservesOrder() {
		return nil, nil, false
	}

	null := []byte{k.nullMarker()}
	nulls, counted := df.NullValueCounts()[k.FieldID]
	if counted && nulls == df.Count() {
		return null, null, true
	}
	if nans, counted := df.NaNValueCounts()[k.FieldID]; k.isFloat() && !counted {
		return nil, nil, false
	} else if nans != 0 { // NaNs sort before or after all numbers, depending on their sign.
		return []byte{nullFirst}, []byte{math.MaxUint8}, nans == df.Count()-nulls
	}

	lower, upper := scalar.BoundsOf(df, k.FieldID)
	low, high := k.decodeBound(lower), k.decodeBound(upper)
	if low == nil || high == nil {
		return nil, nil, false
	}
	same = low == high || isTruncatedSuccessor(low, high, truncateLen)
	if low == 0.0 { // The sign of zero affects the order, but not all writers preserve it.
		low = math.Copysign(0, -1)
	}
	if high == 0.0 {
		high = 0.0
	}

	first, last = k.appendPlain([]byte{present}, low), k.appendPlain([]byte{present}, high)
	if bytes.Compare(first, last) > 0 { // An upper bound that could not be incremented may be empty.
		return nil, nil, false
	}
	same = same || bytes.Equal(first, last)
	if k.Descending {
		first, last = finishValue(last, 0, k.nullMarker(), true), finishValue(first, 0, k.nullMarker(), true)
	}

	if counted && nulls == 0 {
		return first, last, same
	}
	if k.NullsFirst {
		return null, last, false
	}
	return first, null, false
}

// TruncatedPrefix returns the lower bound of df if both bounds are truncations of that one prefix.
func (k Key) TruncatedPrefix(df iceberg.DataFile, truncateLen int) (string, bool) {
	if !k.IsIdentity() {
		return "", false
	}
	low, high := scalar.BoundsOf(df, k.FieldID)
	return string(low), isTruncatedSuccessor(k.decodeBound(low), k.decodeBound(high), truncateLen)
}

func (k Key) isFloat() bool {
	return k.source == iceberg.Type(iceberg.Float32Type{}) || k.source == iceberg.Type(iceberg.Float64Type{})
}

// decodeBound decodes and transforms a bound and normalizes it with scalar.Normalize. It returns nil
// if the bound is missing or unreliable. The file may predate a type promotion.
//
// It cannot use scalar.DecodeBound, because a transform takes a literal of iceberg-go.
func (k Key) decodeBound(raw []byte) any {
	types := []iceberg.Type{k.source}
	switch source := k.source.(type) {
	case iceberg.Int64Type:
		types = append(types, iceberg.Int32Type{})
	case iceberg.Float64Type:
		types = append(types, iceberg.Float32Type{})
	case iceberg.FixedType:
		if len(raw) != source.Len() {
			return nil // Some writers truncate bounds without incrementing the upper bound.
		}
	}

	for _, typ := range types {
		value, err := iceberg.LiteralFromBytes(typ, raw)
		if err != nil {
			continue
		}
		out := k.Transform.Apply(iceberg.Optional[iceberg.Literal]{Val: value, Valid: true})
		if number, isFloat := scalar.Normalize(out.Val).(float64); !out.Valid || (isFloat && math.IsNaN(number)) {
			return nil
		}
		return scalar.Normalize(out.Val)
	}
	return nil
}

// isTruncatedSuccessor reports whether low and high are the truncated bounds of one prefix: both
// have length truncateLen, and high is low with its last character incremented.
func isTruncatedSuccessor(low, high any, truncateLen int) bool {
	a, isString := low.(string)
	b, _ := high.(string)
	if !isString || truncateLen == 0 || len(a) == 0 || len(b) == 0 {
		return false
	}

	if x, y := []rune(a), []rune(b); len(x) == truncateLen && len(y) == truncateLen {
		return slices.Equal(x[:truncateLen-1], y[:truncateLen-1]) && y[truncateLen-1] == x[truncateLen-1]+1
	}
	return len(a) == truncateLen && len(b) == truncateLen && a[:truncateLen-1] == b[:truncateLen-1] && b[truncateLen-1] == a[truncateLen-1]+1
}
