package scalar

import (
	"encoding/base64"
	"encoding/hex"
	"encoding/json"
	"math"

	"github.com/apache/iceberg-go"
)

// FromJSON converts a decoded JSON single value (Iceberg specification, Appendix D), such as a default, to the
// Go type that iceberg-go uses for typ. It returns nil and a value that is already converted unchanged. It
// returns false for a value that is invalid for typ, and for a struct, list or map.
func FromJSON(typ iceberg.Type, value any) (any, bool) {
	switch value := value.(type) {
	case bool:
		return value, typ.Equals(iceberg.PrimitiveTypes.Bool)
	case string:
		return decodeString(typ, value)
	case float64, json.Number:
		return decodeNumber(typ, value)
	case []any, map[string]any:
		return nil, false
	default:
		return value, true
	}
}

func decodeString(typ iceberg.Type, text string) (any, bool) {
	switch typ.(type) {
	case iceberg.BinaryType, iceberg.FixedType:
		return decodeBytes(typ, text)
	case iceberg.Int32Type: // The conversion below would not report an overflow.
		return decodeNumber(typ, json.Number(text))
	}

	literal, err := iceberg.StringLiteral(text).To(typ)
	if err != nil {
		return nil, false
	}
	return literal.Any(), true
}

// decodeBytes also accepts Base64, which iceberg-go 0.6 wrote.
func decodeBytes(typ iceberg.Type, text string) ([]byte, bool) {
	for _, decode := range []func(string) ([]byte, error){hex.DecodeString, base64.StdEncoding.DecodeString} {
		raw, err := decode(text)
		if fixed, isFixed := typ.(iceberg.FixedType); err == nil && (!isFixed || fixed.Len() == len(raw)) {
			return raw, true
		}
	}
	return nil, false
}

// decodeNumber also accepts dates and times, because iceberg-go writes them as numbers.
func decodeNumber(typ iceberg.Type, number any) (any, bool) {
	n, isLong := IntegerFromJSON(number)
	isInt := isLong && n == int64(int32(n))

	switch typ.(type) {
	case iceberg.Float32Type:
		f, ok := floatOf(number)
		return float32(f), ok
	case iceberg.Float64Type:
		return floatOf(number)
	case iceberg.Int32Type:
		return int32(n), isInt
	case iceberg.Int64Type:
		return n, isLong
	case iceberg.DateType:
		return iceberg.Date(n), isInt
	case iceberg.TimeType:
		return iceberg.Time(n), isLong
	case iceberg.TimestampType, iceberg.TimestampTzType:
		return iceberg.Timestamp(n), isLong
	case iceberg.TimestampNsType, iceberg.TimestampTzNsType:
		return iceberg.TimestampNano(n), isLong
	}
	return nil, false
}

// IntegerFromJSON returns a decoded JSON number as an integer, and whether that integer is exact.
func IntegerFromJSON(number any) (int64, bool) {
	if text, ok := number.(json.Number); ok {
		if n, err := text.Int64(); err == nil {
			return n, true
		}
	}
	f, ok := floatOf(number)
	return int64(f), ok && f == math.Trunc(f) && math.Abs(f) < 1<<53
}

func floatOf(number any) (float64, bool) {
	if text, ok := number.(json.Number); ok {
		f, err := text.Float64()
		return f, err == nil
	}
	f, ok := number.(float64)
	return f, ok
}
