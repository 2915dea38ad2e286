package scalar

import (
	"encoding/binary"
	"math"
	"math/big"

	"github.com/apache/iceberg-go"
)

// EncodeBound returns the single-value serialization (appendix D) of a normalized value. The result is
// non-nil even for an empty value, because a missing bound means that there are no values.
func EncodeBound(typ iceberg.Type, v any) []byte {
	switch typ.(type) {
	case iceberg.BooleanType:
		return []byte{byte(boolToInt(v.(bool)))}
	case iceberg.Int32Type, iceberg.DateType:
		return binary.LittleEndian.AppendUint32(nil, uint32(v.(int64)))
	case iceberg.Float32Type:
		return binary.LittleEndian.AppendUint32(nil, math.Float32bits(float32(v.(float64))))
	case iceberg.Float64Type:
		return binary.LittleEndian.AppendUint64(nil, math.Float64bits(v.(float64)))
	case iceberg.StringType, iceberg.BinaryType, iceberg.FixedType, iceberg.UUIDType:
		return append([]byte{}, v.(string)...)
	case iceberg.DecimalType:
		n := v.(*big.Int)
		out, _ := TwosComplement(n, minBytes(n)) // n always fits in minBytes(n).
		return out
	default:
		return binary.LittleEndian.AppendUint64(nil, uint64(v.(int64)))
	}
}

// DecodeBound returns the normalized value of a single-value serialization, or nil if it is invalid.
// Numbers may have four or eight bytes, because type promotion leaves existing bounds unchanged.
func DecodeBound(typ iceberg.Type, b []byte) any {
	switch typ.(type) {
	case iceberg.StringType, iceberg.BinaryType, iceberg.FixedType, iceberg.UUIDType:
		return string(b)
	case iceberg.BooleanType:
		if len(b) > 0 {
			return b[0] != 0
		}
	case iceberg.DecimalType:
		n := new(big.Int).SetBytes(b)
		if len(b) > 0 && int8(b[0]) < 0 {
			n.Sub(n, new(big.Int).Lsh(big.NewInt(1), uint(8*len(b))))
		}
		return n
	case iceberg.Float32Type, iceberg.Float64Type:
		switch len(b) {
		case 4:
			return float64(math.Float32frombits(binary.LittleEndian.Uint32(b)))
		case 8:
			return math.Float64frombits(binary.LittleEndian.Uint64(b))
		}
	default:
		switch len(b) {
		case 4:
			return int64(int32(binary.LittleEndian.Uint32(b)))
		case 8:
			return int64(binary.LittleEndian.Uint64(b))
		}
	}
	return nil
}

// IsLowerBound reports whether a serialized lower bound admits a normalized value.
func IsLowerBound(typ iceberg.Type, bound []byte, v any) bool {
	order, valid := compareBound(typ, bound, v)
	return valid && order <= 0
}

// IsUpperBound reports whether a serialized upper bound admits a normalized value.
func IsUpperBound(typ iceberg.Type, bound []byte, v any) bool {
	order, valid := compareBound(typ, bound, v)
	return valid && order >= 0
}

// compareBound returns 0 wherever writers disagree: on the sign of zero, on NaN as a bound, and on
// UUIDs, which Iceberg Java compares as signed numbers.
func compareBound(typ iceberg.Type, bound []byte, v any) (order int, valid bool) {
	decoded := DecodeBound(typ, bound)
	if decoded == nil {
		return 0, false
	}
	f, isFloat := decoded.(float64)
	if decoded == v || (isFloat && math.IsNaN(f)) || typ == iceberg.PrimitiveTypes.UUID {
		return 0, true
	}
	return Compare(decoded, v), true
}
