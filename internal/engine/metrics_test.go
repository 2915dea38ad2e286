package engine

import (
	"bytes"
	"cmp"
	"math"
	"math/big"
	"slices"
	"testing"

	"github.com/apache/arrow-go/v18/arrow"
	"github.com/apache/arrow-go/v18/arrow/array"
	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// columnStats holds statistics computed from the actual values of a column.
type columnStats struct {
	values, nulls, nans int64
	low, high           any // nil if the column has no comparable value
}

// assertExactMetrics reads each output and compares its values with the metrics in its manifest
// entry, for every column outside of lists and maps. Counts and bounds must be exact, except that
// string and binary bounds may be truncated.
func assertExactMetrics(t *testing.T, tbl *table.Table, outputs []iceberg.DataFile) {
	t.Helper()
	checked := 0
	for _, df := range outputs {
		columns := make(map[int]*columnStats)
		for _, rec := range readBatches(t, tbl, df) {
			for i, field := range tbl.Schema().Fields() {
				collectStats(columns, field, rec.Column(i), nil)
			}
		}

		for id, stats := range columns {
			name, _ := tbl.Schema().FindColumnName(id)
			values, counted := df.ValueCounts()[id]
			if !counted { // Metrics are disabled for the column, or its type has none.
				continue
			}

			assert.Equal(t, stats.values, values, "values of %s", name)
			assert.Equal(t, stats.nulls, df.NullValueCounts()[id], "nulls of %s", name)
			if nans, ok := df.NaNValueCounts()[id]; ok {
				assert.Equal(t, stats.nans, nans, "NaNs of %s", name)
			}
			field, _ := tbl.Schema().FindFieldByID(id)
			assertExactBounds(t, df, field, stats)
			checked++
		}
	}

	require.Positive(t, checked)
}

func assertExactBounds(t *testing.T, df iceberg.DataFile, field iceberg.NestedField, stats *columnStats) {
	t.Helper()
	low, hasLow := df.LowerBoundValues()[field.ID]
	high, hasHigh := df.UpperBoundValues()[field.ID]
	if stats.low == nil {
		assert.False(t, hasLow || hasHigh, "%s has bounds but no values", field.Name)
		return
	}

	if hasLow {
		lit, err := iceberg.LiteralFromBytes(field.Type, low)
		require.NoError(t, err)
		got := normalizeValue(lit.Any())
		if prefix, ok := got.([]byte); ok {
			assert.True(t, bytes.HasPrefix(stats.low.([]byte), prefix), "lower bound %x of %s, minimum %x", prefix, field.Name, stats.low)
		} else {
			assert.Zero(t, compareNormalized(got, stats.low), "lower bound %v of %s, minimum %v", got, field.Name, stats.low)
		}
	}

	if hasHigh {
		lit, err := iceberg.LiteralFromBytes(field.Type, high)
		require.NoError(t, err)
		got := normalizeValue(lit.Any())
		if _, isBytes := got.([]byte); isBytes {
			assert.GreaterOrEqual(t, compareNormalized(got, stats.high), 0, "upper bound %x of %s, maximum %x", got, field.Name, stats.high)
		} else {
			assert.Zero(t, compareNormalized(got, stats.high), "upper bound %v of %s, maximum %v", got, field.Name, stats.high)
		}
	}
}

// collectStats adds the values of arr to the statistics in columns, descending into structs.
func collectStats(columns map[int]*columnStats, field iceberg.NestedField, arr arrow.Array, parents []arrow.Array) {
	parents = append(slices.Clone(parents), arr)
	if st, ok := field.Type.(*iceberg.StructType); ok {
		for i, f := range st.FieldList {
			collectStats(columns, f, arr.(*array.Struct).Field(i), parents)
		}
		return
	}
	if _, primitive := field.Type.(iceberg.PrimitiveType); !primitive {
		return
	}

	stats := columns[field.ID]
	if stats == nil {
		stats = &columnStats{}
		columns[field.ID] = stats
	}

	for row := range arr.Len() {
		stats.values++
		if slices.ContainsFunc(parents, func(a arrow.Array) bool { return a.IsNull(row) }) {
			stats.nulls++
			continue
		}
		v := normalizeValue(valueAt(arr, row))
		if f, ok := v.(float64); ok && math.IsNaN(f) {
			stats.nans++
			continue
		}
		if v == nil {
			continue
		}
		if stats.low == nil || compareNormalized(v, stats.low) < 0 {
			stats.low = v
		}
		if stats.high == nil || compareNormalized(v, stats.high) > 0 {
			stats.high = v
		}
	}
}

// valueAt returns the value of a row as a type that normalizeValue accepts.
func valueAt(arr arrow.Array, row int) any {
	switch a := arr.(type) {
	case array.ExtensionArray:
		return valueAt(a.Storage(), row)
	case *array.Decimal128:
		return a.Value(row).BigInt()
	case array.StringLike:
		return []byte(a.Value(row))
	case interface{ Value(int) []byte }:
		return slices.Clone(a.Value(row))
	case *array.Boolean:
		return a.Value(row)
	case *array.Int32:
		return a.Value(row)
	case *array.Int64:
		return a.Value(row)
	case *array.Date32:
		return int32(a.Value(row))
	case *array.Time64:
		return int64(a.Value(row))
	case *array.Timestamp:
		return int64(a.Value(row))
	case *array.Float32:
		return a.Value(row)
	case *array.Float64:
		return a.Value(row)
	default:
		return nil
	}
}

// normalizeValue converts v to an int64, float64, []byte or *big.Int. It returns nil if it cannot.
func normalizeValue(v any) any {
	switch x := v.(type) {
	case bool:
		return int64(boolToInt(x))
	case int32:
		return int64(x)
	case int64:
		return x
	case iceberg.Date:
		return int64(x)
	case iceberg.Time:
		return int64(x)
	case iceberg.Timestamp:
		return int64(x)
	case iceberg.TimestampNano:
		return int64(x)
	case float32:
		return float64(x)
	case float64:
		return x
	case string:
		return []byte(x)
	case []byte:
		return x
	case interface{ MarshalBinary() ([]byte, error) }: // a UUID
		raw, _ := x.MarshalBinary()
		return raw
	case iceberg.Decimal:
		return x.Val.BigInt()
	case *big.Int:
		return x
	default:
		return nil
	}
}

func compareNormalized(a, b any) int {
	switch x := a.(type) {
	case int64:
		return cmp.Compare(x, b.(int64))
	case float64:
		y := b.(float64)
		if x == y { // -0 equals +0.
			return 0
		}
		return cmp.Compare(x, y)
	case []byte:
		return bytes.Compare(x, b.([]byte))
	default:
		return a.(*big.Int).Cmp(b.(*big.Int))
	}
}
