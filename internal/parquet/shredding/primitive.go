package shredding

import (
	"bytes"
	"encoding/binary"
	"math/big"
	"slices"

	"github.com/apache/iceberg-go"

	"compactor/internal/parquet"
	"compactor/internal/scalar"
)

// primitive is the ID of a variant's primitive type (VariantEncoding.md).
type primitive byte

const (
	null primitive = iota
	boolTrue
	boolFalse
	int8Type
	int16Type
	int32Type
	int64Type
	double
	decimal4
	decimal8
	decimal16
	date
	timestampMicros
	timestampMicrosNTZ
	float
	binaryType
	stringType
	timeMicros
	timestampNanos
	timestampNanosNTZ
	uuid
)

// header returns the first byte of an encoded value.
func (p primitive) header() byte { return byte(p) << 2 }

type columnType struct {
	physical parquet.Type
	logical  parquet.LogicalType
}

func integer(physical parquet.Type, bits int8) columnType {
	return columnType{physical, parquet.LogicalType{Kind: parquet.LogicalInteger, BitWidth: bits, Signed: true}}
}

func timestamp(unit parquet.TimeUnit, utc bool) columnType {
	return columnType{parquet.Int64, parquet.LogicalType{Kind: parquet.LogicalTimestamp, Unit: unit, UTC: utc}}
}

func annotated(physical parquet.Type, kind parquet.LogicalKind) columnType {
	return columnType{physical, parquet.LogicalType{Kind: kind}}
}

// primitives has the variant type of each valid typed_value column. A Boolean column holds both Booleans.
var primitives = map[columnType]primitive{
	{physical: parquet.Boolean}: boolTrue, {physical: parquet.Float}: float, {physical: parquet.Double}: double,
	{physical: parquet.Int32}: int32Type, {physical: parquet.Int64}: int64Type, {physical: parquet.ByteArray}: binaryType,

	integer(parquet.Int32, 8): int8Type, integer(parquet.Int32, 16): int16Type,
	integer(parquet.Int32, 32): int32Type, integer(parquet.Int64, 64): int64Type,

	annotated(parquet.Int32, parquet.LogicalDecimal): decimal4, annotated(parquet.Int64, parquet.LogicalDecimal): decimal8,
	annotated(parquet.ByteArray, parquet.LogicalDecimal): decimal16, annotated(parquet.FixedLenByteArray, parquet.LogicalDecimal): decimal16,

	timestamp(parquet.Micros, true): timestampMicros, timestamp(parquet.Micros, false): timestampMicrosNTZ,
	timestamp(parquet.Nanos, true): timestampNanos, timestamp(parquet.Nanos, false): timestampNanosNTZ,

	{parquet.Int64, parquet.LogicalType{Kind: parquet.LogicalTime, Unit: parquet.Micros}}: timeMicros,

	annotated(parquet.Int32, parquet.LogicalDate): date, annotated(parquet.ByteArray, parquet.LogicalString): stringType,
	annotated(parquet.FixedLenByteArray, parquet.LogicalUUID): uuid,
}

func primitiveOf(el *parquet.SchemaElement) (primitive, bool) {
	t := columnType{*el.Type, el.Logical}
	t.logical.Precision = 0
	t.logical.Scale = 0
	t.logical.UTC = t.logical.UTC && t.logical.Kind != parquet.LogicalTime
	p, known := primitives[t]
	return p, known && (p != uuid || el.TypeLength == 16)
}

// appendEncoded appends the variant encoding of a PLAIN value of the column el.
func (p primitive) appendEncoded(out, plain []byte, el *parquet.SchemaElement) ([]byte, error) {
	switch p {
	case boolTrue:
		if plain[0] == 0 {
			p = boolFalse
		}
		plain = nil
	case int8Type:
		plain = plain[:1] // Integers are little-endian.
	case int16Type:
		plain = plain[:2]
	case binaryType, stringType:
		return append(binary.LittleEndian.AppendUint32(append(out, p.header()), uint32(len(plain))), plain...), nil
	case decimal16:
		wide, err := parquet.ResizeDecimal(plain, 16)
		slices.Reverse(wide)
		return append(append(out, p.header(), byte(el.Scale.V)), wide...), err
	case decimal4, decimal8:
		return append(append(out, p.header(), byte(el.Scale.V)), plain...), nil
	}
	return append(append(out, p.header()), plain...), nil
}

// toPlain returns a valid encoded variant as a PLAIN value of the column el, or false if it has another type.
func (p primitive) toPlain(encoded []byte, el *parquet.SchemaElement) ([]byte, bool) {
	const basicTypeMask, shortString = 3, 1
	switch header, body := encoded[0], encoded[1:]; {
	case p == stringType && header&basicTypeMask == shortString:
		return body, true
	case p == boolTrue && header == boolFalse.header():
		return []byte{0}, true
	case header != p.header():
		return nil, false
	case p == boolTrue:
		return []byte{1}, true
	case p == int8Type:
		return binary.LittleEndian.AppendUint32(nil, uint32(int8(body[0]))), true
	case p == int16Type:
		return binary.LittleEndian.AppendUint32(nil, uint32(int16(binary.LittleEndian.Uint16(body)))), true
	case p == binaryType || p == stringType:
		return body[4:], true
	case p == decimal4 || p == decimal8 || p == decimal16:
		return decimalToPlain(body, el)
	default:
		return body, true
	}
}

// decimalToPlain converts a scale and a little-endian integer, if the column has that scale and enough precision.
func decimalToPlain(body []byte, el *parquet.SchemaElement) ([]byte, bool) {
	bigEndian := bytes.Clone(body[1:])
	slices.Reverse(bigEndian)
	unscaled := scalar.DecodeBound(iceberg.DecimalType{}, bigEndian).(*big.Int)
	if int32(body[0]) != el.Scale.V || len(unscaled.Abs(unscaled).String()) > int(el.Precision) {
		return nil, false
	}
	if *el.Type != parquet.FixedLenByteArray {
		return body[1:], true
	}
	plain, err := parquet.ResizeDecimal(bigEndian, int(el.TypeLength))
	return plain, err == nil
}
