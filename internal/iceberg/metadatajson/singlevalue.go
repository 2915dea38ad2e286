package metadatajson

import (
	"encoding/json"
	"math"
	"math/big"
	"strconv"
	"strings"
	"time"

	"github.com/apache/iceberg-go"

	"compactor/internal/scalar"
)

// UnsupportedDefault is a default that cannot be written to a data file: a value that is invalid
// for its column's type, or the default of a whole struct, list or map.
type UnsupportedDefault struct {
	JSON string
}

// String returns the JSON text.
func (d UnsupportedDefault) String() string { return d.JSON }

// MarshalJSON returns the default as the table metadata specifies it.
func (d UnsupportedDefault) MarshalJSON() ([]byte, error) { return []byte(d.JSON), nil }

// decodeDefault converts a decoded JSON value to the Go type that iceberg-go uses for typ.
func decodeDefault(typ iceberg.Type, value any) any {
	decoded, ok := scalar.FromJSON(typ, value)
	if _, isBytes := decoded.([]byte); isBytes && ok { // iceberg-go decodes the hexadecimal form itself.
		return value
	}
	if !ok {
		text, _ := json.Marshal(value) // The value was decoded from JSON.
		return UnsupportedDefault{JSON: string(text)}
	}
	return decoded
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
