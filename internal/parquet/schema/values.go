package schema

import (
	"math/big"
	"reflect"
	"slices"

	"github.com/apache/iceberg-go"

	"compactor/internal/parquet"
	"compactor/internal/scalar"
)

// Encode returns a partition value or a default of the column's type in PLAIN encoding, without a length
// prefix. It returns false if v has another type or is out of range.
func (c Column) Encode(v any) (plain []byte, ok bool) {
	value := scalar.Normalize(v)
	if c.Type == nil || c.Descriptor.Unordered || reflect.TypeOf(value) != reflect.TypeOf(scalar.DecodeBound(c.Type, make([]byte, 4))) {
		return nil, false
	}

	// For all other types, PLAIN is the single-value serialization.
	width := c.Descriptor.Width()
	if unscaled, isDecimal := value.(*big.Int); isDecimal {
		plain, err := scalar.TwosComplement(unscaled, width)
		if !c.Descriptor.SignedBytes {
			slices.Reverse(plain)
		}
		return plain, err == nil
	}

	plain = scalar.EncodeBound(c.Type, value)
	n, isInteger := value.(int64)
	return plain, (width == 0 || len(plain) == width) && (!isInteger || scalar.DecodeBound(c.Type, plain) == n)
}

// AppendSerialized appends the single-value serialization (Iceberg specification, Appendix D) of a
// PLAIN-encoded value of the column.
func (c Column) AppendSerialized(dst, plain []byte) []byte {
	if _, isDecimal := c.Type.(iceberg.DecimalType); !isDecimal {
		return append(dst, plain...)
	}

	start := len(dst)
	dst = append(dst, plain...)
	if c.Descriptor.Type != parquet.FixedLenByteArray {
		slices.Reverse(dst[start:])
	}

	// A decimal has no redundant leading bytes.
	v := dst[start:]
	for len(v) > 1 && ((v[0] == 0 && v[1] < 0x80) || (v[0] == 0xff && v[1] >= 0x80)) {
		v = v[1:]
	}
	return append(dst[:start], v...)
}
