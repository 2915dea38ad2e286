package manifest

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"math"
	"math/big"
	"reflect"

	"github.com/apache/iceberg-go"
)

// NormalizeValue normalizes a partition value, for which iceberg-go uses different Go types depending on
// its source. The result is a bool, an int64, a float64, an unscaled *big.Int, or a string holding
// the bytes of a string, binary, fixed or UUID value. It returns nil for any other value.
func NormalizeValue(v any) any {
	switch d := v.(type) {
	case iceberg.Decimal:
		return d.Val.BigInt()
	case iceberg.DecimalLiteral:
		return d.Val.BigInt()
	}
	switch rv := reflect.ValueOf(v); {
	case rv.Kind() == reflect.Bool:
		return rv.Bool()
	case rv.CanInt():
		return rv.Int()
	case rv.CanFloat():
		return rv.Float()
	case rv.Kind() == reflect.String:
		return rv.String()
	case (rv.Kind() == reflect.Slice || rv.Kind() == reflect.Array) && rv.Type().Elem().Kind() == reflect.Uint8:
		raw := make([]byte, rv.Len())
		reflect.Copy(reflect.ValueOf(raw), rv)
		return string(raw)
	}
	return nil
}

// normalizeValueAs is like NormalizeValue but fails if v is not a value of typ.
func normalizeValueAs(typ iceberg.Type, v any) (out any, err error) {
	var fits bool
	switch out = NormalizeValue(v); typ.(type) {
	case iceberg.BooleanType:
		_, fits = out.(bool)
	case iceberg.Float32Type, iceberg.Float64Type:
		_, fits = out.(float64)
	case iceberg.DecimalType:
		_, fits = out.(*big.Int)
	case iceberg.StringType, iceberg.BinaryType, iceberg.FixedType, iceberg.UUIDType:
		_, fits = out.(string)
	default:
		_, fits = out.(int64)
	}
	if !fits {
		return nil, fmt.Errorf("%T %v is not a value of type %s", v, v, typ)
	}
	return out, nil
}

// avroValue converts a normalized value to the Go type that the Avro encoder expects.
func avroValue(typ iceberg.Type, v any) (any, error) {
	switch t := typ.(type) {
	case iceberg.Int32Type, iceberg.DateType:
		if n := v.(int64); int64(int32(n)) != n {
			return nil, fmt.Errorf("%d is too large for type %s", n, typ)
		}
		return int32(v.(int64)), nil
	case iceberg.Float32Type:
		return float32(v.(float64)), nil
	case iceberg.BinaryType, iceberg.FixedType, iceberg.UUIDType:
		return []byte(v.(string)), nil
	case iceberg.DecimalType:
		return twosComplement(v.(*big.Int), decimalBytes(t))
	default:
		return v, nil
	}
}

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
		out, _ := twosComplement(n, minBytes(n)) // n always fits in minBytes(n).
		return out
	default:
		return binary.LittleEndian.AppendUint64(nil, uint64(v.(int64)))
	}
}

// Compare orders normalized values of the same type as the specification does. Strings and binary
// values compare as unsigned bytes, and -0.0 sorts before 0.0. Nulls sort first.
func Compare(a, b any) int {
	if a == nil || b == nil {
		return cmp.Compare(boolToInt(a != nil), boolToInt(b != nil))
	}
	switch x := a.(type) {
	case bool:
		return cmp.Compare(boolToInt(x), boolToInt(b.(bool)))
	case int64:
		return cmp.Compare(x, b.(int64))
	case float64:
		y := b.(float64)
		return cmp.Or(cmp.Compare(x, y), cmp.Compare(boolToInt(math.Signbit(y)), boolToInt(math.Signbit(x))))
	case string:
		return cmp.Compare(x, b.(string))
	default:
		return a.(*big.Int).Cmp(b.(*big.Int))
	}
}

// CompareValues orders values of a partition field in any Go representation. Nulls sort first.
func CompareValues(a, b any) int { return Compare(NormalizeValue(a), NormalizeValue(b)) }

func boolToInt(b bool) int {
	if b {
		return 1
	}
	return 0
}

// decimalBytes returns the size of the smallest Avro fixed type that holds every value of t.
func decimalBytes(t iceberg.DecimalType) int {
	limit := new(big.Int).Exp(big.NewInt(10), big.NewInt(int64(t.Precision())), nil)
	return minBytes(limit.Sub(limit, big.NewInt(1)))
}

// minBytes returns the length of n in two's complement.
func minBytes(n *big.Int) int {
	if n.Sign() < 0 {
		n = new(big.Int).Not(n)
	}
	return n.BitLen()/8 + 1
}

func twosComplement(n *big.Int, size int) ([]byte, error) {
	if minBytes(n) > size {
		return nil, fmt.Errorf("decimal %s does not fit in %d bytes", n, size)
	}
	if n.Sign() < 0 {
		n = new(big.Int).Add(n, new(big.Int).Lsh(big.NewInt(1), uint(8*size)))
	}
	return n.FillBytes(make([]byte, size)), nil
}
