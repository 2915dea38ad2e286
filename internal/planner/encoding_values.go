package planner

import (
	"fmt"
	"math"
	"math/big"
	"reflect"

	"github.com/apache/arrow-go/v18/arrow/decimal128"
	"github.com/apache/iceberg-go"
	"github.com/google/uuid"

	"compactor/internal/scalar"
)

// valueRecord is the encoded form of one partition value. The zero valueRecord stands for null. Type names the value's
// Go type, which the partition spec alone does not determine: it also depends on the manifest that the value came from.
type valueRecord struct {
	Type  string `json:",omitempty"`
	Bits  int64  `json:",omitempty"` // a Boolean, a number, or the low half of a decimal
	High  int64  `json:",omitempty"` // the high half of a decimal
	Scale int    `json:",omitempty"`
	// Bytes holds a string, binary, fixed or UUID value.
	Bytes []byte `json:",omitempty"`
}

func encodePartition(values map[int]any) (map[int]valueRecord, error) {
	out := make(map[int]valueRecord, len(values))
	for id, v := range values {
		if v == nil {
			out[id] = valueRecord{}
			continue
		}

		r := valueRecord{Type: reflect.TypeOf(v).String()}
		switch n := scalar.Normalize(v).(type) {
		case bool:
			r.Bits = int64(boolToInt(n))
		case int64:
			r.Bits = n
		case float64:
			r.Bits = int64(math.Float64bits(n))
		case string:
			r.Bytes = []byte(n)
		case *big.Int:
			d := reflect.ValueOf(v).Convert(reflect.TypeFor[iceberg.Decimal]()).Interface().(iceberg.Decimal)
			r.Bits = int64(d.Val.LowBits())
			r.High = d.Val.HighBits()
			r.Scale = d.Scale
		default:
			return nil, fmt.Errorf("partition field %d: unsupported value of type %T", id, v)
		}
		out[id] = r
	}
	return out, nil
}

func decodePartition(records map[int]valueRecord) (map[int]any, error) {
	out := make(map[int]any, len(records))
	for id, r := range records {
		out[id] = r.value()
		if out[id] == nil && r.Type != "" {
			return nil, fmt.Errorf("partition field %d: unsupported value of type %s", id, r.Type)
		}
	}
	return out, nil
}

// value returns the partition value that r encodes, with the Go type that r.Type names. It returns nil for a null value
// and for an unknown type.
func (r valueRecord) value() any {
	float := math.Float64frombits(uint64(r.Bits))
	decimal := iceberg.Decimal{Val: decimal128.New(r.High, uint64(r.Bits)), Scale: r.Scale}
	var id uuid.UUID
	copy(id[:], r.Bytes)

	for _, v := range []any{
		r.Bits != 0, int(r.Bits), int32(r.Bits), r.Bits, float32(float), float, decimal, iceberg.DecimalLiteral(decimal),
		iceberg.Date(r.Bits), iceberg.Time(r.Bits), iceberg.Timestamp(r.Bits), iceberg.TimestampNano(r.Bits),
		string(r.Bytes), append([]byte{}, r.Bytes...), id, [16]byte(id),
	} {
		if reflect.TypeOf(v).String() == r.Type {
			return v
		}
	}
	return nil
}
