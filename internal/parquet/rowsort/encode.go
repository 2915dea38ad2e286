package rowsort

import (
	"bytes"
	"encoding/binary"
	"math"
	"math/big"

	"github.com/apache/arrow-go/v18/arrow/decimal128"
	"github.com/apache/iceberg-go"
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

func appendBool(buf []byte, v bool) []byte {
	if v {
		return append(buf, 1)
	}
	return append(buf, 0)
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
func appendLiteral(buf []byte, lit iceberg.Literal) []byte {
	switch v := lit.(type) {
	case iceberg.Int32Literal:
		return appendInt(buf, int64(v))
	case iceberg.Int64Literal:
		return appendInt(buf, int64(v))
	case iceberg.DateLiteral:
		return appendInt(buf, int64(v))
	case iceberg.DecimalLiteral:
		return appendInt128(buf, v.Val.HighBits(), v.Val.LowBits())
	case iceberg.StringLiteral:
		return appendEscaped(buf, string(v))
	case iceberg.BinaryLiteral:
		return appendEscaped(buf, []byte(v))
	}
	return buf // Unreachable: the cases cover the results of all known transforms.
}

// appendTransformed encodes the result of the key's transform. If that is null, it removes the preceding
// marker from buf instead.
func (k Key) appendTransformed(buf []byte, value iceberg.Literal) []byte {
	out := k.Transform.Apply(iceberg.Optional[iceberg.Literal]{Val: value, Valid: value != nil})
	if !out.Valid {
		return buf[:len(buf)-1]
	}
	return appendLiteral(buf, out.Val)
}

// appendPlain encodes a value returned by scalar.Normalize.
func (k Key) appendPlain(buf []byte, value any) []byte {
	switch v := value.(type) {
	case int64:
		return appendInt(buf, v)
	case bool:
		return appendBool(buf, v)
	case float64:
		if k.source == iceberg.Type(iceberg.Float32Type{}) {
			return appendFloat(buf, float32(v))
		}
		return appendDouble(buf, v)
	case string:
		return appendEscaped(buf, v)
	case *big.Int:
		number := decimal128.FromBigInt(v)
		return appendInt128(buf, number.HighBits(), number.LowBits())
	}
	return buf
}
