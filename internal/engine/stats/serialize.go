package stats

import (
	"encoding/binary"
	"math"
	"slices"

	"github.com/apache/iceberg-go"

	"compactor/internal/parquet"
)

// serializer returns a function that converts PLAIN-encoded values to the single-value serialization
// of t (Iceberg specification, Appendix D). For most types the two are identical. Each result is
// valid until the next call.
func serializer(t iceberg.Type, stored parquet.Type) func(plain []byte) []byte {
	var buf []byte
	_, decimal := t.(iceberg.DecimalType)
	switch {
	case decimal && (stored == parquet.Int32 || stored == parquet.Int64):
		return func(v []byte) []byte {
			buf = append(buf[:0], v...)
			slices.Reverse(buf)
			return trimSignExtension(buf)
		}
	case decimal:
		return trimSignExtension
	case t == iceberg.PrimitiveTypes.Int64 && stored == parquet.Int32:
		return func(v []byte) []byte {
			buf = binary.LittleEndian.AppendUint64(buf[:0], uint64(int32(binary.LittleEndian.Uint32(v))))
			return buf
		}
	case t == iceberg.PrimitiveTypes.Float64 && stored == parquet.Float:
		return func(v []byte) []byte {
			wide := float64(math.Float32frombits(binary.LittleEndian.Uint32(v)))
			buf = binary.LittleEndian.AppendUint64(buf[:0], math.Float64bits(wide))
			return buf
		}
	default:
		return func(v []byte) []byte { return v }
	}
}

// trimSignExtension removes redundant leading bytes from a big-endian two's complement integer.
func trimSignExtension(v []byte) []byte {
	for len(v) > 1 && (v[0] == 0 && v[1] < 0x80 || v[0] == 0xff && v[1] >= 0x80) {
		v = v[1:]
	}
	return v
}
