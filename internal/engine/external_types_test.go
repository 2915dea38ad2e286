package engine

import (
	"testing"

	"github.com/apache/arrow-go/v18/arrow"
	"github.com/apache/arrow-go/v18/parquet"
	"github.com/apache/arrow-go/v18/parquet/compress"
	"github.com/apache/arrow-go/v18/parquet/pqarrow"
	"github.com/apache/iceberg-go"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/engine/datafile"
	"compactor/internal/planner"
	"compactor/internal/store/tableio"
	"compactor/internal/testing/localtable"
	"compactor/internal/testing/testenv"
)

// storedTypeCase describes a column x that another writer stores with a different type or
// encoding than Iceberg would.
type storedTypeCase struct {
	table  iceberg.Type
	stored arrow.DataType
	json   []string // values in the stored type
	want   []string // values in the table's type; nil if equal to json
	arrow  []pqarrow.WriterOption
	props  []parquet.WriterProperty
}

// readableTypes returns cases whose values can be converted to the table's type.
func readableTypes() map[string]storedTypeCase {
	p := iceberg.PrimitiveTypes
	nano, nanoUTC := &arrow.TimestampType{Unit: arrow.Nanosecond}, &arrow.TimestampType{Unit: arrow.Nanosecond, TimeZone: "UTC"}
	int96 := []pqarrow.WriterOption{pqarrow.WithDeprecatedInt96Timestamps(true)}
	ts := []string{`"1969-12-31 23:59:59.5"`, `"2024-02-29 12:00:00.123"`, `null`}
	tz := []string{`"1969-12-31 23:59:59.5Z"`, `"2024-02-29 12:00:00.123Z"`, `null`}
	dictionary := &arrow.DictionaryType{IndexType: arrow.PrimitiveTypes.Int32, ValueType: arrow.BinaryTypes.String}
	asInteger := []parquet.WriterProperty{parquet.WithStoreDecimalAsInteger(true)}
	delta := func(e parquet.Encoding) []parquet.WriterProperty {
		return []parquet.WriterProperty{parquet.WithDictionaryDefault(false), parquet.WithEncoding(e)}
	}
	codec := func(c compress.Compression) []parquet.WriterProperty {
		return []parquet.WriterProperty{parquet.WithCompression(c)}
	}
	strs := []string{`"aä"`, `null`, `"aä"`, `"aäb"`}
	longs := []string{`-7`, `null`, `9007199254740993`}

	return map[string]storedTypeCase{
		"timestamp in milliseconds":         {table: p.Timestamp, stored: &arrow.TimestampType{Unit: arrow.Millisecond}, json: ts},
		"timestamp with zone, milliseconds": {table: p.TimestampTz, stored: &arrow.TimestampType{Unit: arrow.Millisecond, TimeZone: "UTC"}, json: tz},
		"INT96 timestamp":                   {table: p.Timestamp, stored: nano, json: ts, arrow: int96},
		"INT96 timestamp with zone":         {table: p.TimestampTz, stored: nano, json: ts, want: tz, arrow: int96},
		"timestamp in nanoseconds":          {table: p.Timestamp, stored: nano, json: ts},
		"timestamp with zone, nanoseconds":  {table: p.TimestampTz, stored: nanoUTC, json: tz},
		"nanoseconds, no zone":              {table: p.TimestampTz, stored: nano, json: ts, want: tz},
		"timestamp without a zone":          {table: p.TimestampTz, stored: &arrow.TimestampType{Unit: arrow.Microsecond}, json: ts, want: tz},
		"timestamp with a zone":             {table: p.Timestamp, stored: arrow.FixedWidthTypes.Timestamp_us, json: tz, want: ts},
		"milliseconds with a zone":          {table: p.Timestamp, stored: arrow.FixedWidthTypes.Timestamp_ms, json: tz, want: ts},
		"time in milliseconds":              {table: p.Time, stored: arrow.FixedWidthTypes.Time32ms, json: []string{`"23:59:59.5"`}},
		"UUID without annotation":           {table: p.UUID, stored: &arrow.FixedSizeBinaryType{ByteWidth: 16}, json: []string{`"AAECAwQFBgcICQoLDA0ODw=="`}, want: []string{`"00010203-0405-0607-0809-0a0b0c0d0e0f"`}},
		"date for timestamp":                {table: p.Timestamp, stored: arrow.FixedWidthTypes.Date32, json: []string{`"2024-02-29"`, `null`}},
		"unannotated string":                {table: p.String, stored: arrow.BinaryTypes.Binary, json: []string{`"YcOk"`, `null`}, want: []string{`"aä"`, `null`}},
		"string for binary":                 {table: p.Binary, stored: arrow.BinaryTypes.String, json: []string{`"aä"`, `null`}, want: []string{`"YcOk"`, `null`}},
		"large string":                      {table: p.String, stored: arrow.BinaryTypes.LargeString, json: strs},
		"large binary":                      {table: p.Binary, stored: arrow.BinaryTypes.LargeBinary, json: []string{`"AAE="`, `null`}},
		"dictionary":                        {table: p.String, stored: dictionary, json: strs},
		"int for long":                      {table: p.Int64, stored: arrow.PrimitiveTypes.Int32, json: []string{`-7`, `null`}},
		"short for int":                     {table: p.Int32, stored: arrow.PrimitiveTypes.Int16, json: []string{`-7`, `null`}},
		"unsigned int for long":             {table: p.Int64, stored: arrow.PrimitiveTypes.Uint32, json: []string{`2147483647`, `null`}},
		"unsigned byte for int":             {table: p.Int32, stored: arrow.PrimitiveTypes.Uint8, json: []string{`255`, `null`}},
		"float for double":                  {table: p.Float64, stored: arrow.PrimitiveTypes.Float32, json: []string{`-1.5`, `null`}},
		"decimal as 32-bit integer":         {table: iceberg.DecimalTypeOf(9, 2), stored: &arrow.Decimal128Type{Precision: 9, Scale: 2}, json: []string{`"-1.25"`, `null`}, props: asInteger},
		"decimal as 64-bit integer":         {table: iceberg.DecimalTypeOf(18, 2), stored: &arrow.Decimal128Type{Precision: 18, Scale: 2}, json: []string{`"-1.25"`, `null`}, props: asInteger},
		"narrower decimal":                  {table: iceberg.DecimalTypeOf(38, 2), stored: &arrow.Decimal128Type{Precision: 9, Scale: 2}, json: []string{`"-1.25"`, `null`}},
		"fixed":                             {table: iceberg.FixedTypeOf(2), stored: &arrow.FixedSizeBinaryType{ByteWidth: 2}, json: []string{`"AAE="`, `null`}},
		"64-bit date":                       {table: p.Date, stored: arrow.FixedWidthTypes.Date64, json: []string{`"1969-12-31"`, `null`}},
		"version 1 pages":                   {table: p.String, stored: arrow.BinaryTypes.String, json: strs, props: []parquet.WriterProperty{parquet.WithDataPageVersion(parquet.DataPageV1), parquet.WithVersion(parquet.V1_0)}},
		"version 2 pages":                   {table: p.String, stored: arrow.BinaryTypes.String, json: strs, props: []parquet.WriterProperty{parquet.WithDataPageVersion(parquet.DataPageV2)}},
		"delta integers":                    {table: p.Int64, stored: arrow.PrimitiveTypes.Int64, json: longs, props: delta(parquet.Encodings.DeltaBinaryPacked)},
		"delta lengths":                     {table: p.String, stored: arrow.BinaryTypes.String, json: strs, props: delta(parquet.Encodings.DeltaLengthByteArray)},
		"delta strings":                     {table: p.String, stored: arrow.BinaryTypes.String, json: strs, props: delta(parquet.Encodings.DeltaByteArray)},
		"byte stream split":                 {table: p.Float64, stored: arrow.PrimitiveTypes.Float64, json: []string{`-1.5`, `null`}, props: delta(parquet.Encodings.ByteStreamSplit)},
		"without statistics":                {table: p.Int64, stored: arrow.PrimitiveTypes.Int64, json: longs, props: []parquet.WriterProperty{parquet.WithStats(false)}},
		"gzip":                              {table: p.Int64, stored: arrow.PrimitiveTypes.Int64, json: longs, props: codec(compress.Codecs.Gzip)},
		"brotli":                            {table: p.Int64, stored: arrow.PrimitiveTypes.Int64, json: longs, props: codec(compress.Codecs.Brotli)},
		"snappy":                            {table: p.Int64, stored: arrow.PrimitiveTypes.Int64, json: longs, props: codec(compress.Codecs.Snappy)},
		"lz4":                               {table: p.Int64, stored: arrow.PrimitiveTypes.Int64, json: longs, props: codec(compress.Codecs.Lz4Raw)},
	}
}

// unreadableTypes returns cases whose values cannot be converted safely.
func unreadableTypes() map[string]storedTypeCase {
	p := iceberg.PrimitiveTypes
	return map[string]storedTypeCase{
		"other decimal scale": {table: iceberg.DecimalTypeOf(18, 3), stored: &arrow.Decimal128Type{Precision: 18, Scale: 2}, json: []string{`"-1.25"`}},
		"long for int":        {table: p.Int32, stored: arrow.PrimitiveTypes.Int64, json: []string{`7`}},
		"double for float":    {table: p.Float32, stored: arrow.PrimitiveTypes.Float64, json: []string{`0.1`}},
		"string for long":     {table: p.Int64, stored: arrow.BinaryTypes.String, json: []string{`"12"`}},
		"string for struct":   {table: &iceberg.StructType{FieldList: []iceberg.NestedField{{ID: 2, Name: "a", Type: p.Int64}}}, stored: arrow.BinaryTypes.String, json: []string{`"12"`}},
	}
}

func (s storedTypeCase) newTable(t *testing.T) *fixture {
	t.Helper()
	sc := iceberg.NewSchema(0, iceberg.NestedField{ID: 1, Name: "x", Type: s.table})
	e := newFixture(t, sc, *iceberg.UnpartitionedSpec, nil)
	for range 6 {
		e.addFile(externalFile{fields: []arrow.Field{arrowField(1, "x", s.stored)}, rows: rowsWithX(s.json), arrow: s.arrow, props: s.props})
	}
	return e
}

func rowsWithX(values []string) (rows []string) {
	for _, v := range values {
		rows = append(rows, `{"x":`+v+`}`)
	}
	return rows
}

func TestRewrite_ExternalTypesAndEncodings(t *testing.T) {
	testenv.Integration(t)
	for name, s := range readableTypes() {
		t.Run(name, func(t *testing.T) {
			e := s.newTable(t)
			want := s.want
			if want == nil {
				want = s.json
			}
			expected := e.expectedRows(6, rowsWithX(want)...)

			out := e.compact(planner.Options{}, Options{})

			require.Len(t, out.results, 1)
			assert.Equal(t, expected, e.rows())
			assertExactMetrics(t, e.Load(), out.results[0].Outputs)
		})
	}
}

func TestRewrite_SkipsUnconvertibleTypes(t *testing.T) {
	for name, s := range unreadableTypes() {
		t.Run(name, func(t *testing.T) {
			e := s.newTable(t)
			e.requireGroupSkipped("foreign-")

			results, err := New(Options{}).Rewrite(t.Context(), e.Load(), tableio.New(), e.plan(planner.Options{}).Groups)
			require.NoError(t, err)
			require.ErrorIs(t, results[0].Err, datafile.ErrUnsupported)
		})
	}
}

// requireGroupSkipped checks that both Rewrite and Inspect skip the only group for the given
// reasons and leave no files behind.
func (e *fixture) requireGroupSkipped(reasons ...string) {
	e.T.Helper()
	disk := e.FilesOnDisk()
	planned := e.plan(planner.Options{})
	require.Len(e.T, planned.Groups, 1, planned.Reason)

	results, err := New(Options{}).Rewrite(e.T.Context(), e.Load(), tableio.New(), planned.Groups)
	require.NoError(e.T, err)
	require.ErrorIs(e.T, results[0].Err, datafile.ErrUnsupported)

	require.NoError(e.T, Inspect(e.T.Context(), e.Load(), planned))
	assert.Empty(e.T, planned.Groups)
	require.Len(e.T, planned.Skipped, 1)

	for _, reason := range reasons {
		require.ErrorContains(e.T, results[0].Err, reason)
		assert.Contains(e.T, planned.Skipped[0].Subject+": "+planned.Skipped[0].Reason, reason)
	}
	assert.Equal(e.T, disk, e.FilesOnDisk())
}

func TestRewrite_SkipsInconsistentFiles(t *testing.T) {
	id := arrowField(1, "id", arrow.PrimitiveTypes.Int64)
	rows := []string{`{"id":1}`, `{"id":2}`}

	t.Run("fewer rows in the manifest", func(t *testing.T) {
		e := newFixture(t, localtable.IDStringSchema, *iceberg.UnpartitionedSpec, nil)
		for range 6 {
			e.addFile(externalFile{fields: []arrow.Field{id}, rows: rows, count: func(n int64) int64 { return n - 1 }})
		}
		e.requireGroupSkipped("its row count differs from the manifest's: 2, not 1")
	})

	t.Run("duplicate field ID", func(t *testing.T) {
		e := newFixture(t, localtable.IDStringSchema, *iceberg.UnpartitionedSpec, nil)
		for range 6 {
			e.addFile(externalFile{fields: []arrow.Field{id, arrowField(1, "other", arrow.PrimitiveTypes.Int64)}, rows: rows})
		}
		e.requireGroupSkipped("duplicate field ID: columns id and other")
	})

	t.Run("nested columns without ids", func(t *testing.T) {
		e := newFixture(t, iceberg.NewSchema(0, iceberg.NestedField{ID: 1, Name: "x", Type: &iceberg.StructType{FieldList: []iceberg.NestedField{
			{ID: 2, Name: "a", Type: iceberg.PrimitiveTypes.Int64}}}}), *iceberg.UnpartitionedSpec, nil)
		for range 6 {
			inner := arrow.StructOf(arrowField(0, "a", arrow.PrimitiveTypes.Int64))
			e.addFile(externalFile{fields: []arrow.Field{arrowField(1, "x", inner)}, rows: []string{`{"x":{"a":5}}`}})
		}
		e.requireGroupSkipped("a column has no field ID")
	})
}

func TestRewrite_ToleratesWrongFileSize(t *testing.T) {
	for name, size := range map[string]func(int64) int64{
		"too small": func(n int64) int64 { return n / 4 }, "too large": func(n int64) int64 { return n * 4 },
	} {
		t.Run(name, func(t *testing.T) {
			e := newFixture(t, localtable.IDStringSchema, *iceberg.UnpartitionedSpec, nil)
			rows := []string{`{"id":1}`, `{"id":2}`, `{"id":3}`}
			for range 6 {
				e.addFile(externalFile{fields: []arrow.Field{arrowField(1, "id", arrow.PrimitiveTypes.Int64)}, rows: rows, rowGroupRows: 1, size: size})
			}
			want := e.expectedRows(6, rows...)

			e.compact(planner.Options{}, Options{})
			assert.Equal(t, want, e.rows())
		})
	}
}
