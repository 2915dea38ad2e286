package rowsort

import (
	"bytes"
	"encoding/binary"
	"math"

	"github.com/apache/arrow-go/v18/arrow/decimal128"
	"github.com/apache/iceberg-go"
	"github.com/zeebo/xxh3"
)

// Column gives access to a key column in Parquet's PLAIN encoding.
type Column struct {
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

// Columns returns the column with a field ID.
type Columns func(fieldID int) Column

// Values returns the transformed values of a row's keys, as iceberg-go represents them. Nil stands for null.
func (o Order) Values(columns Columns, row int) []any {
	values := make([]any, len(o.Keys))
	for i, k := range o.Keys {
		c := columns(k.FieldID)
		if plain, ok := c.Value(row); ok {
			if out := k.Transform.Apply(iceberg.Optional[iceberg.Literal]{Val: c.literal(k.source, bytes.Clone(plain)), Valid: true}); out.Valid {
				values[i] = out.Val.Any()
			}
		}
	}
	return values
}

// Encoder returns an Encoder for the complete keys of rows. It is not safe for concurrent use.
func (o Order) Encoder(column Columns) Encoder {
	return concatenate(encodersOf(o.Keys, column))
}

func encodersOf(keys []Key, column Columns) []Encoder {
	encoders := make([]Encoder, len(keys))
	for i, k := range keys {
		if k.Curve != nil {
			encoders[i] = k.Curve.positionEncoder(encodersOf(k.Curve.Keys, column))
		} else {
			encoders[i] = k.encoder(column(k.FieldID))
		}
	}
	return encoders
}

func (k Key) encoder(c Column) Encoder {
	appendValue := c.valueEncoder(k.source)
	null := k.nullMarker()
	if !k.IsIdentity() {
		appendValue = k.transformEncoder(c)
	}

	return func(buf []byte, row int) []byte {
		plain, ok := c.Value(row)
		if !ok {
			return append(buf, null)
		}
		return finishValue(appendValue(append(buf, present), plain), len(buf), null, k.Descending)
	}
}

// transformEncoder is like valueEncoder for the result of the key's transform. It remembers recent results,
// because iceberg-go's transforms take one boxed value at a time, and partition columns repeat their values.
func (k Key) transformEncoder(c Column) func(buf, plain []byte) []byte {
	type result struct{ plain, encoded []byte }
	const remembered, maxRememberedBytes = 1 << 12, 64
	var recent []result // allocated once there are enough rows to pay for it
	calls := 0

	return func(buf, plain []byte) []byte {
		calls++
		if calls < remembered || len(plain) > maxRememberedBytes {
			return k.appendTransformed(buf, c.literal(k.source, plain))
		}
		if recent == nil {
			recent = make([]result, remembered)
		}

		// An entry starts with the marker, which the transform may remove.
		r := &recent[xxh3.Hash(plain)%remembered]
		if r.encoded == nil || !bytes.Equal(r.plain, plain) {
			r.plain = append(r.plain[:0], plain...)
			r.encoded = k.appendTransformed(append(r.encoded[:0], present), c.literal(k.source, plain))
		}
		return append(buf[:len(buf)-1], r.encoded...)
	}
}

// valueEncoder returns a function that appends an order-preserving encoding of a value of a sortable type.
func (c Column) valueEncoder(t iceberg.Type) func(buf, plain []byte) []byte {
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
func (c Column) literal(t iceberg.Type, plain []byte) iceberg.Literal {
	if decimal, ok := t.(iceberg.DecimalType); ok {
		return iceberg.DecimalLiteral{Val: c.decimal(plain), Scale: decimal.Scale()}
	}

	// For all other types, PLAIN is Iceberg's single-value serialization.
	literal, _ := iceberg.LiteralFromBytes(t, plain) // Fails only for a wrong length.
	return literal
}

func (c Column) decimal(plain []byte) decimal128.Num {
	if !c.BigEndian {
		return decimal128.FromI64(plainInt(plain))
	}

	high := int64(int8(plain[0])) >> 7 // Extend the sign.
	low := uint64(high)
	for _, b := range plain {
		high = high<<8 | int64(low>>56)
		low = low<<8 | uint64(b)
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
