package parquet

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"math"
	"unicode/utf8"
)

// Summary holds the null count and bounds of a set of values.
type Summary struct {
	Nulls int64
	// Min and Max are the PLAIN-encoded bounds. Both are nil if all values are null or NaN.
	Min, Max []byte
	// MaybeTruncated means that the bounds are not known to be exact.
	MaybeTruncated bool
	// Unknown means that the other fields are invalid.
	Unknown bool
}

// SummaryOf validates the statistics of a chunk or page with the given value count. The result is
// Unknown if they are missing, inexact or inconsistent. A column that cannot contain nulls may omit
// the null count.
func SummaryOf(desc ColumnDescriptor, s *Statistics, values int64) Summary {
	unknown := Summary{Unknown: true}
	switch {
	case s == nil || desc.Unordered:
		return unknown
	case s.NullCount == nil && desc.MaxDef > 0:
		return unknown
	}

	var out Summary
	if s.NullCount != nil {
		out.Nulls = *s.NullCount
	}
	if out.Nulls < 0 || out.Nulls > values {
		return unknown
	}
	if s.Min == nil && s.Max == nil && out.Nulls == values {
		return out
	}

	exact := (s.MinExact == nil || *s.MinExact) && (s.MaxExact == nil || *s.MaxExact)
	valid := isValidBound(desc, s.Min) && isValidBound(desc, s.Max) && CompareValues(desc, s.Min, s.Max) <= 0
	if !exact || !valid || out.Nulls == values {
		return unknown
	}
	out.Min, out.Max = normalizeZero(desc, s.Min, true), normalizeZero(desc, s.Max, false)

	// Polars and parquet-java can truncate bounds without marking them as inexact.
	out.MaybeTruncated = desc.Type == ByteArray && (s.MinExact == nil || s.MaxExact == nil)
	return out
}

// UUIDBoundsAreAmbiguous reports whether readers disagree about which values the bounds of a UUID column
// cover. The specifications compare unsigned bytes, but Iceberg Java (1.12) compares two signed longs. It
// would skip matching rows and ignore equality deletes, so such bounds must be omitted.
func UUIDBoundsAreAmbiguous(lower, upper []byte) bool {
	const size, half, sign = 16, 8, 0x80
	if len(lower) != size || len(upper) != size {
		return false
	}
	return (lower[0]^upper[0])&sign != 0 || (bytes.Equal(lower[:half], upper[:half]) && (lower[half]^upper[half])&sign != 0)
}

// NewSummary returns a summary without nulls that holds copies of exact, valid bounds.
func NewSummary(desc ColumnDescriptor, lower, upper []byte) Summary {
	return Summary{Min: append([]byte{}, normalizeZero(desc, lower, true)...), Max: append([]byte{}, normalizeZero(desc, upper, false)...)}
}

// MergeSummaries returns the summary of both sets of values combined.
func MergeSummaries(desc ColumnDescriptor, a, b Summary) Summary {
	if a.Unknown || b.Unknown {
		return Summary{Unknown: true}
	}

	out := Summary{Nulls: a.Nulls + b.Nulls, Min: a.Min, Max: a.Max, MaybeTruncated: a.MaybeTruncated || b.MaybeTruncated}
	if out.Min == nil || (b.Min != nil && CompareValues(desc, b.Min, out.Min) < 0) {
		out.Min = b.Min
	}
	if out.Max == nil || (b.Max != nil && CompareValues(desc, b.Max, out.Max) > 0) {
		out.Max = b.Max
	}
	return out
}

// isValidBound reports whether v has the right size for the column and is not NaN.
func isValidBound(desc ColumnDescriptor, v []byte) bool {
	if v == nil {
		return false
	}
	switch desc.Type {
	case Boolean:
		return len(v) == 1
	case ByteArray:
		return !desc.SignedBytes || len(v) > 0
	case Float:
		return len(v) == 4 && !math.IsNaN(float64(float32At(v)))
	case Double:
		return len(v) == 8 && !math.IsNaN(float64At(v))
	default:
		return len(v) == desc.Width()
	}
}

// CountNaNs returns the number of NaNs among PLAIN values, or 0 unless the type is FLOAT or DOUBLE.
func CountNaNs(desc ColumnDescriptor, values []byte) (n int64) {
	switch desc.Type {
	case Float:
		for ; len(values) >= 4; values = values[4:] {
			if math.IsNaN(float64(float32At(values))) {
				n++
			}
		}
	case Double:
		for ; len(values) >= 8; values = values[8:] {
			if math.IsNaN(float64At(values)) {
				n++
			}
		}
	}
	return n
}

// normalizeZero returns a floating-point zero as -0 for a lower bound and +0 for an upper bound.
// The specification requires this, because writers disagree on the order of the two zeros.
func normalizeZero(desc ColumnDescriptor, v []byte, lower bool) []byte {
	if (desc.Type != Double || float64At(v) != 0) && (desc.Type != Float || float32At(v) != 0) {
		return v
	}
	zero := make([]byte, len(v))
	if lower {
		zero[len(zero)-1] = 0x80 // sign bit
	}
	return zero
}

func float32At(v []byte) float32 { return math.Float32frombits(binary.LittleEndian.Uint32(v)) }
func float64At(v []byte) float64 { return math.Float64frombits(binary.LittleEndian.Uint64(v)) }

// CompareValues orders two valid PLAIN values of a column.
func CompareValues(desc ColumnDescriptor, a, b []byte) int {
	switch desc.Type {
	case Int32:
		return cmp.Compare(int32(binary.LittleEndian.Uint32(a)), int32(binary.LittleEndian.Uint32(b)))
	case Int64:
		return cmp.Compare(int64(binary.LittleEndian.Uint64(a)), int64(binary.LittleEndian.Uint64(b)))
	case Float:
		return cmp.Compare(float32At(a), float32At(b))
	case Double:
		return cmp.Compare(float64At(a), float64At(b))
	}
	if desc.SignedBytes {
		return CompareSigned(a, b)
	}
	return bytes.Compare(a, b)
}

// CompareSigned orders big-endian two's complement numbers of any length.
func CompareSigned(a, b []byte) int {
	if negA, negB := a[0] >= 0x80, b[0] >= 0x80; negA != negB {
		if negA {
			return -1
		}
		return 1
	}
	size := max(len(a), len(b))
	return bytes.Compare(signExtend(a, size), signExtend(b, size))
}

func signExtend(v []byte, size int) []byte {
	if len(v) == size {
		return v
	}
	fill := byte(0)
	if v[0] >= 0x80 {
		fill = 0xff
	}
	return append(bytes.Repeat([]byte{fill}, size-len(v)), v...)
}

const (
	// maxChunkBoundBytes is the size of the longest chunk bound that is not truncated.
	maxChunkBoundBytes = 4096
	// truncatedBoundBytes is the size to which longer bounds are truncated.
	truncatedBoundBytes = 64
)

// ChunkStatistics converts s to footer statistics. Long bounds are truncated and marked as inexact.
// Bounds that may have been truncated earlier get no mark, as in the input.
// There are no bounds if the upper bound cannot be truncated.
func (s Summary) ChunkStatistics(desc ColumnDescriptor) *Statistics {
	out := &Statistics{NullCount: new(s.Nulls)}
	low, high, ok := truncateBounds(desc, s, maxChunkBoundBytes)
	if s.Min == nil || !ok {
		return out
	}

	out.Min, out.Max = bytes.Clone(low), bytes.Clone(high)
	lowExact, highExact := len(low) == len(s.Min), len(s.Max) <= maxChunkBoundBytes
	if !s.MaybeTruncated || !lowExact || !highExact {
		out.MinExact = new(lowExact && !s.MaybeTruncated)
		out.MaxExact = new(highExact && !s.MaybeTruncated)
	}
	return out
}

// truncateBounds shortens BYTE_ARRAY bounds longer than limit so that they remain valid bounds.
func truncateBounds(desc ColumnDescriptor, s Summary, limit int) (low, high []byte, ok bool) {
	low, high = s.Min, s.Max
	if desc.Type != ByteArray || desc.SignedBytes {
		return low, high, true
	}
	if len(low) > limit {
		low = low[:utf8Boundary(low, truncatedBoundBytes)]
	}
	if len(high) > limit {
		high = IncrementPrefix(high[:utf8Boundary(high, truncatedBoundBytes)])
	}
	return low, high, high != nil
}

// utf8Boundary returns the largest n <= limit at which v can be cut without splitting a character.
func utf8Boundary(v []byte, limit int) int {
	for n := limit; n > limit-utf8.UTFMax; n-- {
		if utf8.RuneStart(v[n]) {
			return n
		}
	}
	return limit
}

// IncrementPrefix returns a short value greater than every value with the prefix, or nil if there
// is none. Valid UTF-8 remains valid.
func IncrementPrefix(prefix []byte) []byte {
	for end := len(prefix); end > 0; {
		r, size := utf8.DecodeLastRune(prefix[:end])
		end -= size
		if r == utf8.RuneError && size == 1 {
			if b := prefix[end]; b < 0xff {
				return append(append([]byte(nil), prefix[:end]...), b+1)
			}
			continue
		}

		next := r + 1
		if next == 0xd800 { // Skip the surrogates, which are invalid in UTF-8.
			next = 0xe000
		}
		if next <= utf8.MaxRune {
			return utf8.AppendRune(append([]byte(nil), prefix[:end]...), next)
		}
	}
	return nil
}
