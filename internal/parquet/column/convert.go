package column

import (
	"encoding/binary"
	"fmt"
	"math"

	"compactor/internal/parquet"
)

// conversion converts a value to the output's physical type. Both values are PLAIN-encoded, without
// a length prefix. The result is valid until the next call.
type conversion func(plain []byte) ([]byte, error)

// newConversion returns the conversion for a type promotion or a differently stored decimal.
func newConversion(from parquet.Type, to parquet.ColumnDescriptor) (conversion, error) {
	var out [8]byte
	decimal := from == parquet.ByteArray || from == parquet.FixedLenByteArray
	number := decimal || from == parquet.Int32 || from == parquet.Int64

	switch {
	case to.Type == parquet.FixedLenByteArray && to.SignedBytes && decimal:
		return func(v []byte) ([]byte, error) { return resizeDecimal(v, to.TypeLength) }, nil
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
		return nil, fmt.Errorf("%w: cannot convert physical type %d to %d", parquet.ErrCorrupt, from, to.Type)
	}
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
	fit, err := resizeDecimal(v, size)
	if err != nil {
		return 0, err
	}
	return int64(binary.BigEndian.Uint64(fit)), nil
}

// int64ToDecimal encodes v as a big-endian two's complement integer of width bytes.
func int64ToDecimal(v int64, width int) ([]byte, error) {
	return resizeDecimal(binary.BigEndian.AppendUint64(nil, uint64(v)), width)
}

// resizeDecimal sign-extends or shortens a big-endian two's complement integer to width bytes. It
// fails if the value does not fit.
func resizeDecimal(v []byte, width int) ([]byte, error) {
	if len(v) == 0 {
		return nil, fmt.Errorf("%w: empty decimal value", parquet.ErrCorrupt)
	}

	sign := byte(0)
	if v[0] >= 0x80 {
		sign = 0xff
	}
	out := make([]byte, width)
	for i := range out {
		out[i] = sign
	}

	extra := len(v) - width
	for i := range max(0, extra) {
		if v[i] != sign {
			return nil, fmt.Errorf("%w: decimal of length %d overflows length %d", parquet.ErrCorrupt, len(v), width)
		}
	}
	if extra > 0 {
		v = v[extra:]
		if (v[0] >= 0x80) != (sign == 0xff) {
			return nil, fmt.Errorf("%w: decimal of length %d overflows length %d", parquet.ErrCorrupt, len(v)+extra, width)
		}
	}
	copy(out[width-len(v):], v)
	return out, nil
}

// The following functions decode a single PLAIN value.
func asInt32(v []byte) int32     { return int32(binary.LittleEndian.Uint32(v)) }
func asInt64(v []byte) int64     { return int64(binary.LittleEndian.Uint64(v)) }
func asFloat32(v []byte) float32 { return math.Float32frombits(binary.LittleEndian.Uint32(v)) }
