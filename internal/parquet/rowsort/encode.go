package rowsort

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"math"

	"github.com/apache/arrow-go/v18/arrow"
	"github.com/apache/arrow-go/v18/arrow/array"
	"github.com/apache/iceberg-go"
	"github.com/google/uuid"
)

const (
	// Every encoded value starts with one of the markers nullFirst, present and nullLast.
	nullFirst = 0x00
	present   = 0x01
	nullLast  = 0x02
	signBit64 = 1 << 63
)

// An Encoder appends the encoding of a row's value to buf. No encoding is a prefix of the encoding
// of a different value.
type Encoder func(buf []byte, row int) []byte

// encoder returns the key's Encoder for rec.
func (k Key) encoder(rec arrow.RecordBatch) (Encoder, error) {
	if k.Curve != nil {
		return k.Curve.encoder(rec)
	}

	arrays := []arrow.Array{rec.Column(k.path[0])}
	for _, i := range k.path[1:] {
		st, ok := unwrapExtension(arrays[len(arrays)-1]).(*array.Struct)
		if !ok {
			return nil, fmt.Errorf("sort key %s: its column is not inside a struct", k.Name)
		}
		arrays = append(arrays, st.Field(i))
	}
	leaf := unwrapExtension(arrays[len(arrays)-1])
	value, err := k.nonNullEncoder(leaf)
	if err != nil {
		return nil, err
	}

	null := k.nullMarker()
	return func(buf []byte, row int) []byte {
		for _, a := range arrays {
			if a.IsNull(row) {
				return append(buf, null)
			}
		}
		return finishValue(value(append(buf, present), row), len(buf), null, k.Descending)
	}, nil
}

func (k Key) nullMarker() byte {
	if k.NullsFirst {
		return nullFirst
	}
	return nullLast
}

// finishValue applies the sort direction to the value whose marker is at start.
func finishValue(buf []byte, start int, null byte, descending bool) []byte {
	if len(buf) == start { // The transform returned null.
		return append(buf, null)
	}
	if descending {
		for i := start + 1; i < len(buf); i++ {
			buf[i] = ^buf[i]
		}
	}
	return buf
}

// nonNullEncoder returns the Encoder for non-null values. If the transform returns null, the Encoder
// signals that by removing the preceding marker byte from buf.
func (k Key) nonNullEncoder(leaf arrow.Array) (Encoder, error) {
	if !k.IsIdentity() {
		return k.transformEncoder(leaf)
	}
	if enc := arrowEncoder(leaf); enc != nil {
		return enc, nil
	}
	return nil, fmt.Errorf("sort key %s: values of type %s cannot be compared", k.Name, leaf.DataType())
}

// unwrapExtension returns the storage of an extension array, and any other array unchanged.
func unwrapExtension(a arrow.Array) arrow.Array {
	for {
		ext, ok := a.(array.ExtensionArray)
		if !ok {
			return a
		}
		a = ext.Storage()
	}
}

// arrowEncoder returns an order-preserving Encoder for the non-null values of leaf, or nil if its
// type is not sortable.
func arrowEncoder(leaf arrow.Array) Encoder {
	switch a := leaf.(type) {
	case *array.Boolean:
		return func(buf []byte, row int) []byte { return appendBool(buf, a.Value(row)) }
	case *array.Int32:
		return intEncoder(func(row int) int64 { return int64(a.Value(row)) })
	case *array.Int64:
		return intEncoder(a.Value)
	case *array.Date32:
		return intEncoder(func(row int) int64 { return int64(a.Value(row)) })
	case *array.Time64:
		return intEncoder(func(row int) int64 { return int64(a.Value(row)) })
	case *array.Timestamp:
		return intEncoder(func(row int) int64 { return int64(a.Value(row)) })
	case *array.Float32:
		return func(buf []byte, row int) []byte { return appendFloat(buf, a.Value(row)) }
	case *array.Float64:
		return func(buf []byte, row int) []byte { return appendDouble(buf, a.Value(row)) }
	case *array.Decimal128:
		return func(buf []byte, row int) []byte {
			v := a.Value(row)
			return appendInt128(buf, v.HighBits(), v.LowBits())
		}
	case array.StringLike:
		return func(buf []byte, row int) []byte { return appendEscaped(buf, a.Value(row)) }
	case interface{ Value(int) []byte }:
		return func(buf []byte, row int) []byte { return appendEscaped(buf, a.Value(row)) }
	}
	return nil
}

func appendBool(buf []byte, v bool) []byte {
	if v {
		return append(buf, 1)
	}
	return append(buf, 0)
}

func intEncoder(value func(int) int64) Encoder {
	return func(buf []byte, row int) []byte { return appendInt(buf, value(row)) }
}

func appendInt(buf []byte, v int64) []byte {
	return binary.BigEndian.AppendUint64(buf, uint64(v)^signBit64)
}

func appendInt128(buf []byte, high int64, low uint64) []byte {
	return binary.BigEndian.AppendUint64(appendInt(buf, high), low)
}

// appendDouble encodes v in IEEE 754 total order. Negative values have all bits inverted, so that
// larger magnitudes sort first.
func appendDouble(buf []byte, v float64) []byte {
	bits := math.Float64bits(v)
	if bits&signBit64 != 0 {
		return binary.BigEndian.AppendUint64(buf, ^bits)
	}
	return binary.BigEndian.AppendUint64(buf, bits|signBit64)
}

// appendFloat is appendDouble for 32 bits. Converting to float64 could lose the sign of a NaN.
func appendFloat(buf []byte, v float32) []byte {
	const sign = 1 << 31
	bits := math.Float32bits(v)
	if bits&sign != 0 {
		return binary.BigEndian.AppendUint32(buf, ^bits)
	}
	return binary.BigEndian.AppendUint32(buf, bits|sign)
}

// appendEscaped encodes a byte string so that it sorts correctly when more keys follow. It escapes
// 0x00 as 0x00 0xff and terminates the string with 0x00 0x00.
func appendEscaped[T string | []byte](buf []byte, value T) []byte {
	start := len(buf)
	buf = append(buf, value...)
	if bytes.IndexByte(buf[start:], 0) >= 0 {
		buf = append(buf[:start], bytes.ReplaceAll(buf[start:], []byte{0}, []byte{0, 0xff})...)
	}
	return append(buf, 0, 0)
}

// appendLiteral encodes the result of a transform.
func appendLiteral(buf []byte, lit iceberg.Literal) ([]byte, error) {
	switch v := lit.(type) {
	case iceberg.Int32Literal:
		return appendInt(buf, int64(v)), nil
	case iceberg.Int64Literal:
		return appendInt(buf, int64(v)), nil
	case iceberg.DateLiteral:
		return appendInt(buf, int64(v)), nil
	case iceberg.DecimalLiteral:
		return appendInt128(buf, v.Val.HighBits(), v.Val.LowBits()), nil
	case iceberg.StringLiteral:
		return appendEscaped(buf, string(v)), nil
	case iceberg.BinaryLiteral:
		return appendEscaped(buf, []byte(v)), nil
	}
	return nil, fmt.Errorf("transformed value %s of type %T cannot be compared", lit, lit)
}

// transformEncoder returns an Encoder that applies the key's transform. It is slower than an
// identity key, because iceberg-go's transforms take one boxed value at a time.
func (k Key) transformEncoder(leaf arrow.Array) (Encoder, error) {
	if _, isVoid := k.Transform.(iceberg.VoidTransform); isVoid { // It applies to any type.
		return func(buf []byte, _ int) []byte { return k.appendTransformed(buf, nil) }, nil
	}

	literal := k.literalGetter(leaf)
	if literal == nil {
		return nil, fmt.Errorf("sort key %s: values of type %s cannot be transformed", k.Name, leaf.DataType())
	}

	// An Encoder cannot fail, so check the result type on the first non-null value.
	if leaf.Len() > leaf.NullN() {
		for row := range leaf.Len() {
			if leaf.IsNull(row) {
				continue
			}
			if out := k.Transform.Apply(iceberg.Optional[iceberg.Literal]{Val: literal(row), Valid: true}); out.Valid {
				if _, err := appendLiteral(nil, out.Val); err != nil {
					return nil, fmt.Errorf("sort key %s: %w", k.Name, err)
				}
			}
			break
		}
	}

	return func(buf []byte, row int) []byte { return k.appendTransformed(buf, literal(row)) }, nil
}

// appendTransformed encodes the result of the key's transform, as nonNullEncoder describes.
func (k Key) appendTransformed(buf []byte, value iceberg.Literal) []byte {
	out := k.Transform.Apply(iceberg.Optional[iceberg.Literal]{Val: value, Valid: value != nil})
	if !out.Valid {
		return buf[:len(buf)-1]
	}
	encoded, err := appendLiteral(buf, out.Val)
	if err != nil { // Unreachable: appendLiteral covers the results of all known transforms.
		return buf
	}
	return encoded
}

// literalGetter returns a function that reads values as literals, or nil for an unsupported type.
func (k Key) literalGetter(leaf arrow.Array) func(row int) iceberg.Literal {
	switch a := leaf.(type) {
	case *array.Int32:
		return func(row int) iceberg.Literal { return iceberg.Int32Literal(a.Value(row)) }
	case *array.Int64:
		return func(row int) iceberg.Literal { return iceberg.Int64Literal(a.Value(row)) }
	case *array.Date32:
		return func(row int) iceberg.Literal { return iceberg.DateLiteral(a.Value(row)) }
	case *array.Time64:
		return func(row int) iceberg.Literal { return iceberg.TimeLiteral(a.Value(row)) }
	case *array.Timestamp:
		if unit := a.DataType().(*arrow.TimestampType).Unit; unit == arrow.Nanosecond {
			return func(row int) iceberg.Literal { return iceberg.TimestampNsLiteral(a.Value(row)) }
		}
		return func(row int) iceberg.Literal { return iceberg.TimestampLiteral(a.Value(row)) }
	case *array.Decimal128:
		decimal, ok := k.source.(iceberg.DecimalType)
		if !ok {
			return nil
		}
		return func(row int) iceberg.Literal {
			return iceberg.DecimalLiteral{Val: a.Value(row), Scale: decimal.Scale()}
		}
	case array.StringLike:
		return func(row int) iceberg.Literal { return iceberg.StringLiteral(a.Value(row)) }
	case interface{ Value(int) []byte }:
		return k.bytesLiteralGetter(a.Value)
	}
	return nil
}

func (k Key) bytesLiteralGetter(value func(int) []byte) func(row int) iceberg.Literal {
	switch k.source.(type) {
	case iceberg.UUIDType:
		return func(row int) iceberg.Literal {
			var id uuid.UUID
			copy(id[:], value(row))
			return iceberg.UUIDLiteral(id)
		}
	case iceberg.FixedType:
		return func(row int) iceberg.Literal { return iceberg.FixedLiteral(value(row)) }
	default:
		return func(row int) iceberg.Literal { return iceberg.BinaryLiteral(value(row)) }
	}
}
