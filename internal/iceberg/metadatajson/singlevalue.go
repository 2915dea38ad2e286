package metadatajson

import (
	"encoding/json"
	"math"
	"math/big"
	"strconv"
	"strings"
	"time"

	"github.com/apache/iceberg-go"
)

// UnsupportedDefault is a default that cannot be written to a data file: a value that is invalid
// for its column's type, or the default of a whole struct, list or map.
type UnsupportedDefault struct {
	JSON string
}

// MarshalJSON returns the default as the table metadata specifies it.
func (d UnsupportedDefault) MarshalJSON() ([]byte, error) { return []byte(d.JSON), nil }

// decodeDefault converts a decoded JSON value to the Go type that iceberg-go uses for typ.
func decodeDefault(typ iceberg.Type, value any) any {
	var decoded any
	var ok bool
	switch value := value.(type) {
	case bool:
		decoded, ok = value, typ.Equals(iceberg.PrimitiveTypes.Bool)
	case string:
		decoded, ok = decodeString(typ, value)
	case float64, json.Number:
		decoded, ok = decodeNumber(typ, value)
	case []any, map[string]any: // Neither rewrite engine can fill in a nested value.
	default: // The default is null or already converted.
		return value
	}

	if !ok {
		text, _ := json.Marshal(value) // The value was decoded from JSON.
		return UnsupportedDefault{JSON: string(text)}
	}
	return decoded
}

func decodeString(typ iceberg.Type, text string) (any, bool) {
	switch typ.(type) {
	case iceberg.BinaryType, iceberg.FixedType: // iceberg-go decodes the hexadecimal form itself.
		return text, true
	case iceberg.Int32Type: // The conversion below would not report an overflow.
		return decodeNumber(typ, json.Number(text))
	}

	literal, err := iceberg.StringLiteral(text).To(typ)
	if err != nil {
		return nil, false
	}
	return literal.Any(), true
}

// decodeNumber also accepts dates and times, because iceberg-go writes them as numbers.
func decodeNumber(typ iceberg.Type, number any) (any, bool) {
	n, isLong := integerOf(number)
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

// integerOf returns a decoded JSON number as an integer, and whether that integer is exact.
func integerOf(number any) (int64, bool) {
	if text, ok := number.(json.Number); ok {
		if n, err := text.Int64(); err == nil {
			return n, true
		}
	}
	f, ok := floatOf(number)
	return int64(f), ok && f == math.Trunc(f) && !mayBeRounded(f)
}

func floatOf(number any) (float64, bool) {
	if text, ok := number.(json.Number); ok {
		f, err := text.Float64()
		return f, err == nil
	}
	f, ok := number.(float64)
	return f, ok
}

// encodeDefault returns a value that encoding/json writes in the single-value serialization of typ.
func encodeDefault(typ iceberg.Type, value any) any {
	const secondsPerDay = 24 * 60 * 60

	var zone string
	switch typ.(type) {
	case iceberg.TimestampTzType, iceberg.TimestampTzNsType:
		zone = "+00:00"
	}

	switch value := value.(type) {
	case float32:
		return encodeFloat(float64(value), 32)
	case float64:
		// Without ResolveDefaults, the default of an integer column is a float64 too.
		if typ.Equals(iceberg.PrimitiveTypes.Float64) || typ.Equals(iceberg.PrimitiveTypes.Float32) {
			return encodeFloat(value, 64)
		}
	case iceberg.Date:
		return time.Unix(int64(value)*secondsPerDay, 0).UTC().Format(time.DateOnly)
	case iceberg.Time:
		return time.UnixMicro(int64(value)).UTC().Format("15:04:05.999999")
	case iceberg.Timestamp:
		return time.UnixMicro(int64(value)).UTC().Format("2006-01-02T15:04:05.999999") + zone
	case iceberg.TimestampNano:
		return time.Unix(0, int64(value)).UTC().Format("2006-01-02T15:04:05.999999999") + zone
	case iceberg.Decimal:
		divisor := new(big.Int).Exp(big.NewInt(10), big.NewInt(int64(value.Scale)), nil)
		return new(big.Rat).SetFrac(value.Val.BigInt(), divisor).FloatString(value.Scale)
	}
	return value
}

// encodeFloat always writes a fraction or an exponent: Iceberg Java accepts 1.0 as the default of
// a floating-point column, but not 1.
func encodeFloat(value float64, bitSize int) any {
	switch {
	case math.IsNaN(value):
		return "NaN"
	case math.IsInf(value, 1):
		return "Infinity"
	case math.IsInf(value, -1):
		return "-Infinity"
	}

	text := strconv.FormatFloat(value, 'g', -1, bitSize)
	if !strings.ContainsAny(text, ".e") {
		text += ".0"
	}
	return json.Number(text)
}
