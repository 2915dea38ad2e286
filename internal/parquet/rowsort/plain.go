package rowsort

import (
	"encoding/binary"
	"math"

	"github.com/apache/arrow-go/v18/arrow/decimal128"
	"github.com/apache/iceberg-go"
)

// PlainColumn gives access to a key column in Parquet's PLAIN encoding.
type PlainColumn struct {
	// Value returns a row's value, or false for null. A byte array has no length prefix, and a
	// Boolean takes one byte.
	Value func(row int) ([]byte, bool)
	// BigEndian indicates that decimals are stored as byte arrays instead of INT32 or INT64.
	BigEndian bool
}

// FieldIDs returns the IDs of the columns that the order depends on.
func (o Order) FieldIDs() (ids []int) {
	for _, k := range o.Keys {
		if k.Curve != nil {
			ids = append(ids, Order{Keys: k.Curve.Keys}.FieldIDs()...)
		} else {
			ids = append(ids, k.FieldID)
		}
	}
	return ids
}

// PlainEncoder returns an Encoder for the complete keys of rows in PLAIN encoding. The keys equal
// those of the same rows in Arrow. The Encoder is not safe for concurrent use.
func (o Order) PlainEncoder(column func(fieldID int) PlainColumn) Encoder {
	return concatenate(plainEncoders(o.Keys, column))
}

func plainEncoders(keys []Key, column func(fieldID int) PlainColumn) []Encoder {
	encoders := make([]Encoder, len(keys))
	for i, k := range keys {
		if k.Curve != nil {
			encoders[i] = k.Curve.positionEncoder(plainEncoders(k.Curve.Keys, column))
		} else {
			encoders[i] = k.plainEncoder(column(k.FieldID))
		}
	}
	return encoders
}

func (k Key) plainEncoder(c PlainColumn) Encoder {
	appendValue, null := c.valueEncoder(k.source), k.nullMarker()
	if !k.IsIdentity() {
		appendValue = func(buf, plain []byte) []byte { return k.appendTransformed(buf, c.literal(k.source, plain)) }
	}

	return func(buf []byte, row int) []byte {
		plain, ok := c.Value(row)
		if !ok {
			return append(buf, null)
		}
		return finishValue(appendValue(append(buf, present), plain), len(buf), null, k.Descending)
	}
}

// valueEncoder is like arrowEncoder for PLAIN values of a sortable type.
func (c PlainColumn) valueEncoder(t iceberg.Type) func(buf, plain []byte) []byte {
	switch t.(type) {
	case iceberg.BooleanType:
		return func(buf, plain []byte) []byte { return appendBool(buf, plain[0] != 0) }
	case iceberg.Float32Type:
		return func(buf, plain []byte) []byte { return appendFloat(buf, math.Float32frombits(uint32(plainInt(plain)))) }
	case iceberg.Float64Type:
		return func(buf, plain []byte) []byte {
			return appendDouble(buf, math.Float64frombits(uint64(plainInt(plain))))
		}
	case iceberg.DecimalType:
		return func(buf, plain []byte) []byte {
			v := c.decimal(plain)
			return appendInt128(buf, v.HighBits(), v.LowBits())
		}
	case iceberg.StringType, iceberg.BinaryType, iceberg.FixedType, iceberg.UUIDType:
		return appendEscaped[[]byte]
	default:
		return func(buf, plain []byte) []byte { return appendInt(buf, plainInt(plain)) }
	}
}

// literal converts a value of a sortable type to the argument of a transform.
func (c PlainColumn) literal(t iceberg.Type, plain []byte) iceberg.Literal {
	if decimal, ok := t.(iceberg.DecimalType); ok {
		return iceberg.DecimalLiteral{Val: c.decimal(plain), Scale: decimal.Scale()}
	}

	// For all other types, PLAIN is Iceberg's single-value serialization.
	literal, _ := iceberg.LiteralFromBytes(t, plain) // Fails only for a wrong length.
	return literal
}

func (c PlainColumn) decimal(plain []byte) decimal128.Num {
	if !c.BigEndian {
		return decimal128.FromI64(plainInt(plain))
	}

	high := int64(int8(plain[0])) >> 7 // Extend the sign.
	low := uint64(high)
	for _, b := range plain {
		high, low = high<<8|int64(low>>56), low<<8|uint64(b)
	}
	return decimal128.New(high, low)
}

// plainInt decodes an INT32 or INT64.
func plainInt(plain []byte) int64 {
	if len(plain) == 4 {
		return int64(int32(binary.LittleEndian.Uint32(plain)))
	}
	return int64(binary.LittleEndian.Uint64(plain))
}
