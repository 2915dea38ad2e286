package engine

import (
	"math"
	"testing"

	"github.com/apache/arrow-go/v18/arrow"
	"github.com/apache/arrow-go/v18/arrow/array"
	"github.com/apache/arrow-go/v18/parquet/pqarrow"
	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/iceberg/manifest"
	"compactor/internal/planner"
	"compactor/internal/testing/testenv"
)

// addEqualityDeletes commits f as an equality delete file on the column with field ID 1.
func (e *fixture) addEqualityDeletes(f externalFile) {
	e.T.Helper()
	deletes := e.writeEqualityDeletes(f)
	e.Commit(func(tx *table.Transaction) {
		require.NoError(e.T, tx.NewRowDelta(nil).AddDeletes(deletes).Commit(e.T.Context()))
	})
}

// writeEqualityDeletes is like addEqualityDeletes but returns the file without committing it.
func (e *fixture) writeEqualityDeletes(f externalFile) iceberg.DataFile {
	e.T.Helper()
	path, count, size := e.writeExternalFile(f)
	b, err := iceberg.NewDataFileBuilder(e.Load().Spec(), iceberg.EntryContentEqDeletes, "file://"+path, iceberg.ParquetFile, nil, nil, nil, count, size)
	require.NoError(e.T, err)
	return b.EqualityFieldIDs([]int{1}).Build()
}

// Some readers match no rows when delete keys are stored in these types, so a rewrite could change
// query results.
func TestEqualityDeletes_IncompatibleKeyTypes(t *testing.T) {
	nano := &arrow.TimestampType{Unit: arrow.Nanosecond}
	p := iceberg.PrimitiveTypes
	for name, c := range map[string]struct {
		column        iceberg.Type
		data, deletes arrow.DataType
		rows, deleted []string
		arrow         []pqarrow.WriterOption
	}{
		"nanoseconds": {column: p.Timestamp, data: &arrow.TimestampType{Unit: arrow.Microsecond}, deletes: nano,
			rows: []string{`"1969-12-31 23:59:59.5"`, `"2024-02-29 12:00:00"`}, deleted: []string{`"1969-12-31 23:59:59.5"`}},
		"INT96": {column: p.Timestamp, data: &arrow.TimestampType{Unit: arrow.Microsecond}, deletes: nano,
			rows: []string{`"1969-12-31 23:59:59.5"`, `"2024-02-29 12:00:00"`}, deleted: []string{`"1969-12-31 23:59:59.5"`},
			arrow: []pqarrow.WriterOption{pqarrow.WithDeprecatedInt96Timestamps(true)}},
	} {
		t.Run(name, func(t *testing.T) {
			e := newFixture(t, iceberg.NewSchema(0, iceberg.NestedField{ID: 1, Name: "x", Type: c.column}), *iceberg.UnpartitionedSpec, nil)
			for range 6 {
				e.addFile(externalFile{fields: []arrow.Field{arrowField(1, "x", c.data)}, rows: rowsWithX(c.rows)})
			}
			e.addEqualityDeletes(externalFile{fields: []arrow.Field{arrowField(1, "x", c.deletes)}, rows: rowsWithX(c.deleted), arrow: c.arrow})

			e.requireGroupSkipped("stores key column 1 as")
		})
	}
}

func TestEqualityDeletes_CompatibleKeyTypes(t *testing.T) {
	testenv.SkipIfShort(t)
	for name, c := range map[string]struct {
		column        iceberg.Type
		data, deletes arrow.DataType
		rows          []string
	}{
		"data before type promotion":    {iceberg.PrimitiveTypes.Int64, arrow.PrimitiveTypes.Int32, arrow.PrimitiveTypes.Int64, []string{"-7", "8"}},
		"deletes before type promotion": {iceberg.PrimitiveTypes.Int64, arrow.PrimitiveTypes.Int64, arrow.PrimitiveTypes.Int32, []string{"-7", "8"}},
		"short":                         {iceberg.PrimitiveTypes.Int32, arrow.PrimitiveTypes.Int32, arrow.PrimitiveTypes.Int16, []string{"-7", "8"}},
		"large string":                  {iceberg.PrimitiveTypes.String, arrow.BinaryTypes.String, arrow.BinaryTypes.LargeString, []string{`"a"`, `"b"`}},
		"wider decimal":                 {iceberg.DecimalTypeOf(38, 2), &arrow.Decimal128Type{Precision: 9, Scale: 2}, &arrow.Decimal128Type{Precision: 38, Scale: 2}, []string{`"1.25"`, `"2.50"`}},
	} {
		t.Run(name, func(t *testing.T) {
			e := newFixture(t, iceberg.NewSchema(0, iceberg.NestedField{ID: 1, Name: "x", Type: c.column}), *iceberg.UnpartitionedSpec, nil)
			for range 6 {
				e.addFile(externalFile{fields: []arrow.Field{arrowField(1, "x", c.data)}, rows: rowsWithX(c.rows)})
			}
			e.addEqualityDeletes(externalFile{fields: []arrow.Field{arrowField(1, "x", c.deletes)}, rows: rowsWithX(c.rows[:1])})
			want := e.expectedRows(6, rowsWithX(c.rows[1:])...)

			e.compact(planner.Options{}, Options{Verify: true})
			assert.Equal(t, want, e.rows())
		})
	}
}

// CPUs can produce NaNs whose bits differ from Java's canonical NaN. Iceberg Java treats all NaNs
// as equal.
func TestEqualityDeletes_AllNaNsAreEqual(t *testing.T) {
	e := newFixture(t, iceberg.NewSchema(0, iceberg.NestedField{ID: 1, Name: "x", Type: iceberg.PrimitiveTypes.Float64}), *iceberg.UnpartitionedSpec, nil)
	b := e.NewRecordBuilder()
	defer b.Release()
	for range 6 {
		b.Field(0).(*array.Float64Builder).AppendValues([]float64{math.Float64frombits(0xFFF8 << 48), 1.5}, nil)
		e.AppendBatch(b.NewRecordBatch())
	}

	deletes := e.writeEqualityDeletes(externalFile{fields: []arrow.Field{arrowField(1, "x", arrow.PrimitiveTypes.Float64)}, rows: rowsWithX([]string{`"NaN"`})})
	tbl := e.Load()
	e.CommitChanges(tbl, manifest.FileChanges{SnapshotID: tbl.CurrentSnapshot().SnapshotID, Add: []manifest.AddedFile{{File: deletes}}})
	want := e.expectedRows(6, `{"x":1.5}`)

	e.compact(planner.Options{}, Options{Verify: true})
	assert.Equal(t, want, e.rows())
}
