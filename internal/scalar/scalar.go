// Package scalar owns single values of Iceberg's primitive types, such as partition values and column bounds:
// one Go representation for each, their order, and their binary serialization.
package scalar

import (
	"cmp"
	"math"
	"math/big"
	"reflect"

	"github.com/apache/iceberg-go"
)

// Normalize normalizes a partition value, for which iceberg-go uses different Go types depending on
// its source. The result is a bool, an int64, a float64, an unscaled *big.Int, or a string holding
// the bytes of a string, binary, fixed or UUID value. It returns nil for any other value.
func Normalize(v any) any {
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
func CompareValues(a, b any) int { return Compare(Normalize(a), Normalize(b)) }

func boolToInt(b bool) int {
	if b {
		return 1
	}
	return 0
}
