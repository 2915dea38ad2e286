package manifest

import (
	"fmt"
	"math/big"

	"github.com/apache/iceberg-go"

	"compactor/internal/scalar"
)

// normalizeValueAs is like scalar.Normalize but fails if v is not a value of typ.
func normalizeValueAs(typ iceberg.Type, v any) (out any, err error) {
	var fits bool
	switch out = scalar.Normalize(v); typ.(type) {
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
	case iceberg.FixedType:
		if len(v.(string)) != t.Len() {
			return nil, fmt.Errorf("%x is not a value of type %s", v, typ)
		}
		return []byte(v.(string)), nil
	case iceberg.BinaryType, iceberg.UUIDType:
		return []byte(v.(string)), nil
	case iceberg.DecimalType:
		return scalar.TwosComplement(v.(*big.Int), scalar.DecimalBytes(t))
	default:
		return v, nil
	}
}
