package rowsort

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"math"
	"math/big"

	"github.com/apache/arrow-go/v18/arrow"
	"github.com/apache/arrow-go/v18/arrow/decimal128"
	"github.com/apache/iceberg-go"

	"compactor/internal/scalar"
)

// NewKey returns an ascending, nulls-first key. The error wraps ErrUnsupported if the column does
// not exist, or if its type or the transform is not sortable.
func NewKey(schema *iceberg.Schema, fieldID int, transform iceberg.Transform) (Key, error) {
	key, err := newKey(schema, fieldID, transform)
	key.NullsFirst = true
	return key, err
}

// Matcher finds rows whose key differs from an expected value. It is safe for concurrent use.
type Matcher struct {
	order   Order
	want    []byte
	isFloat bool
}

// NewMatcher returns a Matcher for a partition value from a manifest, where nil means null. It
// returns an error if the value's type is unsupported.
func NewMatcher(key Key, value any) (*Matcher, error) {
	m := &Matcher{order: Order{Keys: []Key{key}}, want: []byte{nullFirst}}
	plain := scalar.Normalize(value)
	_, m.isFloat = plain.(float64)
	switch {
	case plain != nil:
		m.want = key.appendPlain([]byte{present}, plain)
	case value != nil:
		return nil, fmt.Errorf("value of type %T cannot be compared", value)
	}
	return m, nil
}

// appendPlain encodes a value returned by scalar.Normalize.
func (k Key) appendPlain(buf []byte, value any) []byte {
	switch v := value.(type) {
	case int64:
		return appendInt(buf, v)
	case bool:
		return appendBool(buf, v)
	case float64:
		if k.source == iceberg.Type(iceberg.Float32Type{}) {
			return appendFloat(buf, float32(v))
		}
		return appendDouble(buf, v)
	case string:
		return appendEscaped(buf, v)
	case *big.Int:
		number := decimal128.FromBigInt(v)
		return appendInt128(buf, number.HighBits(), number.LowBits())
	}
	return buf
}

// FindMismatch returns the index of the first row with a different value, or -1 if all rows match.
// It treats -0 and +0 as equal, and all NaNs as equal.
func (m *Matcher) FindMismatch(rec arrow.RecordBatch) (int, error) {
	k, err := m.order.encodeKeys(rec)
	if err != nil {
		return -1, err
	}

	for row := range k.Ends {
		key := k.At(row)
		if same := bytes.Equal(key, m.want) || m.isFloat && sameFloat(key, m.want); !same {
			return row, nil
		}
	}
	return -1, nil
}

func sameFloat(a, b []byte) bool {
	if len(a) != len(b) || len(a) == 1 { // At least one value is null.
		return false
	}
	x, y := decodeFloat(a[1:]), decodeFloat(b[1:])
	return x == y || math.IsNaN(x) && math.IsNaN(y)
}

// decodeFloat is the inverse of appendFloat and appendDouble.
func decodeFloat(key []byte) float64 {
	if len(key) == 4 {
		bits := binary.BigEndian.Uint32(key)
		if bits>>31 == 0 {
			return float64(math.Float32frombits(^bits))
		}
		return float64(math.Float32frombits(bits ^ 1<<31))
	}

	bits := binary.BigEndian.Uint64(key)
	if bits&signBit64 == 0 {
		return math.Float64frombits(^bits)
	}
	return math.Float64frombits(bits ^ signBit64)
}
