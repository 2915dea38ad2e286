package column

import (
	"encoding/binary"
	"fmt"
	"math"
	"time"

	"compactor/internal/parquet"
)

// conversion converts a value to the output's physical type. Both values are PLAIN-encoded, without
// a length prefix. The result is valid until the next call.
type conversion func(plain []byte) ([]byte, error)

// RuleLossy applies to a value that the table's type cannot hold.
const RuleLossy parquet.Rule = "a value cannot be converted to the table's type"

func lossyf(format string, args ...any) error {
	return &parquet.UnsupportedError{Rule: RuleLossy, Detail: fmt.Sprintf(format, args...)}
}

// newConversion returns the conversion for a type promotion, or for a column that is stored differently.
func newConversion(from parquet.Type, to parquet.ColumnDescriptor, c parquet.Conversion) (conversion, error) {
	var out [8]byte
	decimal := from == parquet.ByteArray || from == parquet.FixedLenByteArray
	number := decimal || from == parquet.Int32 || from == parquet.Int64

	switch {
	case c.To != 0 && to.Type == parquet.Int64 && (from == parquet.Int96 || from == parquet.Int32 || from == parquet.Int64):
		return func(v []byte) ([]byte, error) {
			n, err := rescale(v, c)
			return binary.LittleEndian.AppendUint64(out[:0], uint64(n)), err
		}, nil
	case decimal && !to.SignedBytes && (to.Type == parquet.ByteArray || to.Type == parquet.FixedLenByteArray):
		return func(v []byte) ([]byte, error) {
			if to.Type == parquet.FixedLenByteArray && len(v) != to.TypeLength {
				return nil, lossyf("%d bytes instead of %d", len(v), to.TypeLength)
			}
			return v, nil
		}, nil
	case to.Type == parquet.FixedLenByteArray && to.SignedBytes && decimal:
		return func(v []byte) ([]byte, error) { return parquet.ResizeDecimal(v, to.TypeLength) }, nil
	case to.Type == parquet.FixedLenByteArray && to.SignedBytes && number:
		return func(v []byte) ([]byte, error) { return int64ToDecimal(decodePlainInt(v), to.TypeLength) }, nil
	case from == parquet.Float && to.Type == parquet.Double:
		return func(v []byte) ([]byte, error) {
			return binary.LittleEndian.AppendUint64(out[:0], math.Float64bits(float64(asFloat32(v)))), nil
		}, nil
	case number && (to.Type == parquet.Int32 || to.Type == parquet.Int64):
		return func(v []byte) ([]byte, error) {
			var n int64
			var err error
			if decimal {
				n, err = decimalToInt64(v)
			} else {
				n = decodePlainInt(v)
			}
			if c.Unsigned && n < 0 {
				err = lossyf("an unsigned integer exceeds the signed range, where readers disagree on its value")
			}
			if err != nil {
				return nil, err
			}
			if to.Type == parquet.Int64 {
				return binary.LittleEndian.AppendUint64(out[:0], uint64(n)), nil
			}
			short, err := toInt32(n)
			return binary.LittleEndian.AppendUint32(out[:0], uint32(short)), err
		}, nil
	default:
		return nil, fmt.Errorf("%w: cannot convert physical type %s to %s", parquet.ErrCorrupt, from, to.Type)
	}
}

// rescale converts a time to another unit. Like Iceberg Java, it rounds an INT96 value down and takes it to
// be in UTC. Such a value has the nanoseconds within a day, followed by the Julian day.
func rescale(v []byte, c parquet.Conversion) (int64, error) {
	const day, julianEpoch = 24 * time.Hour, 2440588
	var n, withinDay int64
	if c.From == 0 {
		c.From = day
		n = int64(asInt32(v[8:])) - julianEpoch
		withinDay = asInt64(v)
	} else {
		n = decodePlainInt(v)
	}

	factor, divisor := int64(c.From/c.To), int64(c.To/c.From)
	switch {
	case withinDay < 0 || withinDay >= int64(day):
		return 0, lossyf("an INT96 timestamp has an invalid time of day (%d ns)", withinDay)
	case divisor > 0 && n%divisor != 0:
		return 0, lossyf("timestamp %d ns would lose precision as whole microseconds", n)
	case divisor > 0:
		return n / divisor, nil
	case n >= math.MaxInt64/factor || n <= math.MinInt64/factor:
		return 0, lossyf("a timestamp is out of range")
	}
	return n*factor + withinDay/int64(c.To), nil
}

// decodePlainInt decodes a PLAIN INT32 or INT64.
func decodePlainInt(v []byte) int64 {
	if len(v) == 4 {
		return int64(asInt32(v))
	}
	return asInt64(v)
}

func toInt32(v int64) (int32, error) {
	if v != int64(int32(v)) {
		return 0, fmt.Errorf("%w: value %d overflows INT32", parquet.ErrCorrupt, v)
	}
	return int32(v), nil
}

// decimalToInt64 decodes a big-endian two's complement integer.
func decimalToInt64(v []byte) (int64, error) {
	const size = 8
	fit, err := parquet.ResizeDecimal(v, size)
	if err != nil {
		return 0, err
	}
	return int64(binary.BigEndian.Uint64(fit)), nil
}

// int64ToDecimal encodes v as a big-endian two's complement integer of width bytes.
func int64ToDecimal(v int64, width int) ([]byte, error) {
	return parquet.ResizeDecimal(binary.BigEndian.AppendUint64(nil, uint64(v)), width)
}

// The following functions decode a single PLAIN value.
func asInt32(v []byte) int32     { return int32(binary.LittleEndian.Uint32(v)) }
func asInt64(v []byte) int64     { return int64(binary.LittleEndian.Uint64(v)) }
func asFloat32(v []byte) float32 { return math.Float32frombits(binary.LittleEndian.Uint32(v)) }
