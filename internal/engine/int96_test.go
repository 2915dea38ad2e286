package engine

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"os"
	"regexp"
	"testing"

	"github.com/apache/arrow-go/v18/arrow"
	"github.com/apache/arrow-go/v18/parquet"
	"github.com/apache/arrow-go/v18/parquet/file"
	"github.com/apache/arrow-go/v18/parquet/pqarrow"
	"github.com/apache/arrow-go/v18/parquet/schema"
	"github.com/apache/iceberg-go"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/engine/datafile"
	"compactor/internal/planner"
	"compactor/internal/store/tableio"
)

const (
	julianEpoch = 2440588 // the Julian day of 1970-01-01
	dayNanos    = 86_400_000_000_000
)

// int96 encodes a timestamp the way Hive and Impala do.
func int96(julianDay int32, nanos int64) (v parquet.Int96) {
	binary.LittleEndian.PutUint64(v[:8], uint64(nanos))
	binary.LittleEndian.PutUint32(v[8:], uint32(julianDay))
	return v
}

// int96File returns a Parquet file with one INT96 column that has field ID 1.
func int96File(t *testing.T, values ...parquet.Int96) []byte {
	t.Helper()
	field, err := schema.NewPrimitiveNode("x", parquet.Repetitions.Optional, parquet.Types.Int96, 1, -1)
	require.NoError(t, err)
	root, err := schema.NewGroupNode("schema", parquet.Repetitions.Required, schema.FieldList{field}, -1)
	require.NoError(t, err)

	var raw bytes.Buffer
	w := file.NewParquetWriter(&raw, root)
	for _, v := range values { // one row group per value
		group, err := w.AppendRowGroupChecked()
		require.NoError(t, err)
		column, err := group.NextColumn()
		require.NoError(t, err)
		_, err = column.(*file.Int96ColumnChunkWriter).WriteBatch([]parquet.Int96{v}, []int16{1}, nil)
		require.NoError(t, err)
		require.NoError(t, column.Close())
		require.NoError(t, group.Close())
	}
	require.NoError(t, w.Close())
	return raw.Bytes()
}

func TestInt96_TruncatedToMicroseconds(t *testing.T) {
	values := []parquet.Int96{
		int96(julianEpoch, 0), int96(julianEpoch, 1999), int96(julianEpoch-1, dayNanos-1), int96(julianEpoch-1, dayNanos-1000),
		int96(1721426, 0), int96(5373484, dayNanos-1), // 0001-01-01 and 9999-12-31
	}
	want := []string{
		`{"x":"1970-01-01 00:00:00"}`, `{"x":"1970-01-01 00:00:00.000001"}`, `{"x":"1969-12-31 23:59:59.999999"}`, `{"x":"1969-12-31 23:59:59.999999"}`,
		`{"x":"0001-01-01 00:00:00"}`, `{"x":"9999-12-31 23:59:59.999999"}`,
	}

	for _, typ := range []iceberg.Type{iceberg.PrimitiveTypes.Timestamp, iceberg.PrimitiveTypes.TimestampTz} {
		t.Run(typ.String(), func(t *testing.T) {
			e := newFixture(t, iceberg.NewSchema(0, iceberg.NestedField{ID: 1, Name: "x", Type: typ}), *iceberg.UnpartitionedSpec, nil)
			for range 2 {
				e.addRawFile(int96File(t, values...), int64(len(values)))
			}
			expected := e.expectedRows(2, withZoneSuffix(typ, want)...)
			tempDir := t.TempDir()

			out := e.compact(planner.Options{RewriteAll: true}, Options{Verify: true, TempDir: tempDir})

			assert.Equal(t, expected, e.rows())
			assertExactMetrics(t, e.Load(), out.results[0].Outputs)
			after, err := os.ReadDir(tempDir)
			require.NoError(t, err)
			assert.Empty(t, after)
		})
	}
}

// withZoneSuffix appends "Z" to the timestamps in the JSON strings if typ is timestamptz.
func withZoneSuffix(typ iceberg.Type, in []string) (out []string) {
	for _, value := range in {
		if typ.Equals(iceberg.PrimitiveTypes.TimestampTz) {
			value = endOfTimestamp.ReplaceAllString(value, `${1}Z"`)
		}
		out = append(out, value)
	}
	return out
}

var endOfTimestamp = regexp.MustCompile(`(:[0-9.]+)"`)

func TestRewrite_UnrepresentableTimestamps(t *testing.T) {
	for name, v := range map[string]parquet.Int96{
		"negative nanoseconds": int96(julianEpoch, -1), "more than a day": int96(julianEpoch, dayNanos), "too far in the future": int96(1<<31-1, 0), "too far in the past": int96(-1<<31, 0),
	} {
		t.Run(name, func(t *testing.T) {
			e := newFixture(t, iceberg.NewSchema(0, iceberg.NestedField{ID: 1, Name: "x", Type: iceberg.PrimitiveTypes.Timestamp}), *iceberg.UnpartitionedSpec, nil)
			e.addRawFile(int96File(t, int96(julianEpoch, 0)), 1)
			e.addRawFile(int96File(t, int96(julianEpoch, 0), v), 2)

			e.requireUnsupportedValue("timestamp")
		})
	}

	t.Run("nanoseconds", func(t *testing.T) {
		e := newFixture(t, iceberg.NewSchema(0, iceberg.NestedField{ID: 1, Name: "x", Type: iceberg.PrimitiveTypes.Timestamp}), *iceberg.UnpartitionedSpec, nil)
		for range 2 {
			e.addFile(externalFile{
				fields: []arrow.Field{arrowField(1, "x", &arrow.TimestampType{Unit: arrow.Nanosecond})}, rows: []string{`{"x":"1969-12-31 23:59:59.999999999"}`},
			})
		}

		e.requireUnsupportedValue("timestamp -1 ns would lose precision as whole microseconds")
	})

	t.Run("INT96 outside the nanosecond range", func(t *testing.T) {
		e := newFixture(t, iceberg.NewSchema(0, iceberg.NestedField{ID: 1, Name: "x", Type: iceberg.PrimitiveTypes.TimestampNs}),
			*iceberg.UnpartitionedSpec, iceberg.Properties{"format-version": "3"})
		for range 2 {
			e.addFile(externalFile{fields: []arrow.Field{arrowField(1, "x", arrow.PrimitiveTypes.Int64)}, rows: []string{`{"x":1}`}, raw: int96File(t, int96(5373484, 0))})
		}

		e.requireUnsupportedValue("a timestamp is out of range")
	})
}

// requireUnsupportedValue checks that the only group fails with reason and leaves no files behind.
func (e *fixture) requireUnsupportedValue(reason string) {
	e.T.Helper()
	disk, dir := e.FilesOnDisk(), e.T.TempDir()

	results, err := New(Options{TempDir: dir}).Rewrite(e.T.Context(), e.Load(), tableio.New(), e.plan(planner.Options{MinInputFiles: 2}).Groups)
	require.NoError(e.T, err)

	require.ErrorIs(e.T, results[0].Err, datafile.ErrUnsupported)
	require.ErrorContains(e.T, results[0].Err, reason)
	require.ErrorContains(e.T, results[0].Err, "data file file://")
	assert.Equal(e.T, disk, e.FilesOnDisk())
	leftovers, err := os.ReadDir(dir)
	require.NoError(e.T, err)
	assert.Empty(e.T, leftovers)
}

// The files have top-level and list-element INT96 columns among other columns, several row groups
// and more rows than one conversion batch. Position deletes apply, as does an equality delete on an
// INT96 column.
func TestInt96_NestedWithDeletes(t *testing.T) {
	p := iceberg.PrimitiveTypes
	sc := iceberg.NewSchema(0,
		iceberg.NestedField{ID: 1, Name: "id", Type: p.Int64}, iceberg.NestedField{ID: 2, Name: "at", Type: p.TimestampTz},
		iceberg.NestedField{ID: 3, Name: "all", Type: &iceberg.ListType{ElementID: 4, Element: p.Timestamp}},
		iceberg.NestedField{ID: 5, Name: "d", Type: iceberg.DecimalTypeOf(9, 2)})
	e := newFixture(t, sc, *iceberg.UnpartitionedSpec, nil)
	nano := &arrow.TimestampType{Unit: arrow.Nanosecond}
	element := arrowField(4, "element", nano)
	f := externalFile{
		fields: []arrow.Field{
			arrowField(1, "id", arrow.PrimitiveTypes.Int64), arrowField(2, "at", nano),
			arrowField(3, "all", arrow.ListOfField(element)), arrowField(5, "d", &arrow.Decimal128Type{Precision: 9, Scale: 2}),
		},
		arrow: []pqarrow.WriterOption{pqarrow.WithDeprecatedInt96Timestamps(true)}, rowGroupRows: 2000,
		props: []parquet.WriterProperty{parquet.WithDictionaryDefault(false), parquet.WithStoreDecimalAsInteger(true)},
	}

	var want []string
	for i := range 5000 {
		at, list := fmt.Sprintf(`"19%02d-01-02 03:04:05.000%03d"`, i%100, i%1000), `null`
		switch i % 7 {
		case 0:
			at = `null`
		case 1:
			list = `[]`
		case 2:
			list = fmt.Sprintf(`[%s,null,%[1]s]`, at)
		}
		const rowFormat = `{"id":%d,"at":%s,"all":%s,"d":"%d.25"}`
		f.rows = append(f.rows, fmt.Sprintf(rowFormat, i, at, list, i))
		if i != 3 && i != 4100 && i != 101 && i != 1101 && i != 2101 && i != 4101 {
			want = append(want, fmt.Sprintf(rowFormat, i, withZoneSuffix(p.TimestampTz, []string{at})[0], list, i))
		}
	}

	paths := []string{e.addFile(f), e.addFile(f)}
	data, _ := e.Files()
	for _, path := range paths {
		e.deletePositions(data[0], position{"file://" + path, 3}, position{"file://" + path, 4100})
	}
	e.DeleteByColumn(2, `{"at":"1901-01-02 03:04:05.000101Z"}`)
	expected := e.expectedRows(2, want...)

	out := e.compact(planner.Options{RewriteAll: true}, Options{Verify: true})

	require.Len(t, out.results, 1)
	assert.Equal(t, expected, e.rows())
	_, deletes := e.Files()
	assert.Empty(t, deletes)
	assertExactMetrics(t, e.Load(), out.results[0].Outputs)
}

// When another process rewrote the group, Check must inspect the input footers itself to read the
// INT96 keys correctly.
func TestInt96_EqualityDeletesInRemoteResult(t *testing.T) {
	e := newFixture(t, iceberg.NewSchema(0, iceberg.NestedField{ID: 1, Name: "x", Type: iceberg.PrimitiveTypes.Timestamp}), *iceberg.UnpartitionedSpec, nil)
	for range 2 {
		e.addRawFile(int96File(t, int96(julianEpoch, 0), int96(julianEpoch, 1999)), 2)
	}
	e.DeleteByColumn(1, `{"x":"1970-01-01 00:00:00"}`)
	tbl, p, r := e.Load(), e.plan(planner.Options{RewriteAll: true}), New(Options{})
	results, err := r.Rewrite(t.Context(), tbl, tableio.New(), p.Groups)
	require.NoError(t, err)
	require.NoError(t, results[0].Err)

	remote := []Result{NewResult(results[0].Group, results[0].Outputs, results[0].Ordered())}
	_, err = r.Check(t.Context(), tbl, p, remote)
	require.NoError(t, err)
	require.EqualValues(t, 2, remote[0].RowsDeleted)
}
