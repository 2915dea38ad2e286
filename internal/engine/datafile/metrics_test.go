package datafile

import (
	"testing"

	"github.com/apache/iceberg-go"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/parquet/schema"
	"compactor/internal/parquet/splice"
)

func describeColumn(t *testing.T, mode string, typ iceberg.Type, low, high string) iceberg.DataFile {
	t.Helper()
	sc, err := schema.New(iceberg.NewSchema(0, iceberg.NestedField{ID: 1, Name: "c", Type: typ}))
	require.NoError(t, err)
	c := splice.ColumnMetrics{Column: sc.Columns()[0], Size: 30, Values: 5, Nulls: 2, Min: []byte(low), Max: []byte(high)}
	df, err := NewDataFile(Output{Path: "f", Spec: *iceberg.UnpartitionedSpec, Modes: map[int]string{c.ID: mode}, DefaultMode: "none"},
		splice.Metrics{Size: 100, Rows: 5, Columns: []splice.ColumnMetrics{c}})
	require.NoError(t, err)
	return df
}

// Bounds must enclose all values, and use the single-value serialization of the Iceberg specification.
func TestNewDataFile_Bounds(t *testing.T) {
	p := iceberg.PrimitiveTypes
	for name, c := range map[string]struct {
		mode                         string
		typ                          iceberg.Type
		low, high, wantLow, wantHigh string
	}{
		"full":              {"full", p.String, "abc", "xyz", "abc", "xyz"},
		"exact length":      {"truncate(3)", p.String, "abc", "xyz", "abc", "xyz"},
		"characters":        {"truncate(2)", p.String, "äöü", "üäö", "äö", "üå"},
		"last character":    {"truncate(2)", p.String, "a", "b\U0010FFFFc", "a", "c"},
		"no greater string": {"truncate(1)", p.String, "a", "\U0010FFFFc", "a", ""},
		"invalid UTF-8":     {"full", p.String, "a", "\xff", "", ""},
		"binary carry":      {"truncate(2)", p.Binary, "abc", "b\xffc", "ab", "c"},
		"no greater binary": {"truncate(2)", p.Binary, "a", "\xff\xffc", "a", ""},
		"whole integer":     {"truncate(2)", p.Int32, "\x01\x00\x00\x00", "\x00\x00\x00\x01", "\x01\x00\x00\x00", "\x00\x00\x00\x01"},
		"decimal -1 to 128": {"full", iceberg.DecimalTypeOf(9, 0), "\xff\xff\xff\xff", "\x00\x00\x00\x80", "\xff", "\x00\x80"},
	} {
		df := describeColumn(t, c.mode, c.typ, c.low, c.high)
		assert.Equal(t, c.wantLow, string(df.LowerBoundValues()[1]), name)
		high, hasHigh := df.UpperBoundValues()[1]
		assert.Equal(t, c.wantHigh, string(high), name)
		assert.Equal(t, c.wantHigh != "", hasHigh, name)
	}
}

func TestNewDataFile_OmitsMetrics(t *testing.T) {
	df := describeColumn(t, "counts", iceberg.StringType{}, "a", "b")
	assert.Equal(t, map[int]int64{1: 5}, df.ValueCounts())
	assert.Equal(t, map[int]int64{1: 2}, df.NullValueCounts())
	assert.Empty(t, df.NaNValueCounts())
	assert.Empty(t, df.LowerBoundValues())

	assert.Empty(t, describeColumn(t, "none", iceberg.StringType{}, "a", "b").ValueCounts())
	assert.Empty(t, describeColumn(t, "full", &iceberg.ListType{ElementID: 2, Element: iceberg.StringType{}}, "a", "b").LowerBoundValues())
}
