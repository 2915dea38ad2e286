package engine

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"math/bits"
	"slices"

	"github.com/apache/arrow-go/v18/arrow"
	"github.com/apache/arrow-go/v18/arrow/extensions"
	"github.com/apache/arrow-go/v18/parquet/variant"
)

// checksum is the sum modulo 2^128 of one hash per row. Moving a value to another row changes it.
// Reordering rows changes it only if ordered is set, which includes the row number in each hash.
type checksum struct {
	high, low uint64
	rows      int64
	ordered   bool
}

// addBatch hashes every row over all columns.
func (c *checksum) addBatch(rec arrow.RecordBatch) {
	hashes := newRowHasher(rec.Columns(), int(rec.NumRows()))
	for row := range hashes.rows {
		var position uint64
		if c.ordered {
			position = uint64(c.rows)
		}
		h := hashes.at(row).mix(0, position)

		var carry uint64
		c.low, carry = bits.Add64(c.low, h.low, 0)
		c.high, _ = bits.Add64(c.high, h.high, carry)
		c.rows++
	}
}

// String returns the sum in hexadecimal, with the row count.
func (c checksum) String() string {
	return fmt.Sprintf("%016x%016x over %d rows", c.high, c.low, c.rows)
}

// variantMixer mixes variants in a canonical form, because a reader that reassembles a shredded
// object may store its fields in any order. A variant null is distinct from a SQL null.
func variantMixer(a *extensions.VariantArray) mixer {
	var buf []byte
	return bytesMixer(func(row int) []byte {
		v, err := a.Value(row)
		if err != nil { // No writer produces a value that cannot be reassembled.
			return append([]byte{'e'}, err.Error()...)
		}
		buf = appendVariant(buf[:0], v)
		return buf
	})
}

func appendLength(buf []byte, n int) []byte { return binary.LittleEndian.AppendUint32(buf, uint32(n)) }

// appendVariant appends the canonical form of v, or its raw bytes if it is malformed.
func appendVariant(buf []byte, v variant.Value) (out []byte) {
	defer func() {
		if recover() != nil { // arrow-go does not validate the lengths inside a value.
			out = append(appendLength(append(buf, 'r'), len(v.Bytes())), v.Bytes()...)
		}
	}()

	switch inner := v.Value().(type) {
	case variant.ObjectValue:
		return appendObject(buf, inner)
	case variant.ArrayValue:
		buf = appendLength(append(buf, 'a'), int(inner.Len()))
		for item := range inner.Values() {
			buf = appendVariant(buf, item)
		}
		return buf
	case string:
		return append(appendLength(append(buf, 's'), len(inner)), inner...)
	case []byte:
		return append(appendLength(append(buf, 'b'), len(inner)), inner...)
	case int8:
		return appendInteger(buf, int64(inner))
	case int16:
		return appendInteger(buf, int64(inner))
	case int32:
		return appendInteger(buf, int64(inner))
	case int64:
		return appendInteger(buf, inner)
	default:
		return append(append(buf, 'p', byte(v.Type())), v.Bytes()[:variantWidth(v.Type())]...)
	}
}

// appendInteger appends n without its width. The specification treats all integer widths as
// equivalent, and iceberg-go narrows the integers that it reassembles.
func appendInteger(buf []byte, n int64) []byte {
	return binary.LittleEndian.AppendUint64(append(buf, 'i'), uint64(n))
}

func appendObject(buf []byte, object variant.ObjectValue) []byte {
	type field struct {
		key   string
		value variant.Value
	}
	var fields []field
	for key, value := range object.Values() {
		fields = append(fields, field{key, value})
	}
	slices.SortFunc(fields, func(a, b field) int { return cmp.Compare(a.key, b.key) })

	buf = appendLength(append(buf, 'o'), len(fields))
	for _, f := range fields {
		buf = appendVariant(append(appendLength(buf, len(f.key)), f.key...), f.value)
	}
	return buf
}

// variantWidth returns the size in bytes of a fixed-size, non-integer value, including its header.
func variantWidth(t variant.Type) int {
	switch t {
	case variant.Float, variant.Date:
		return 5
	case variant.Decimal4:
		return 6
	case variant.Double, variant.Time, variant.TimestampMicros, variant.TimestampMicrosNTZ,
		variant.TimestampNanos, variant.TimestampNanosNTZ:
		return 9
	case variant.Decimal8:
		return 10
	case variant.UUID:
		return 17
	case variant.Decimal16:
		return 18
	default: // null, true and false are in the header
		return 1
	}
}
