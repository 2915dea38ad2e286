package engine

import (
	"fmt"
	"testing"

	"github.com/apache/arrow-go/v18/arrow"
	"github.com/apache/arrow-go/v18/arrow/array"
	"github.com/apache/arrow-go/v18/arrow/extensions"
	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/engine/datafile"
	"compactor/internal/iceberg/manifest"
	"compactor/internal/iceberg/snapshot"
	"compactor/internal/planner"
	"compactor/internal/store/tableio"
	"compactor/internal/testing/testenv"
)

// commitKeys commits f as an equality delete file on the given field IDs, which need not exist.
func (e *fixture) commitKeys(f externalFile, ids ...int) {
	e.T.Helper()
	tbl := e.Load()
	path, count, size := e.writeExternalFile(f)
	b, err := iceberg.NewDataFileBuilder(tbl.Spec(), iceberg.EntryContentEqDeletes, "file://"+path, iceberg.ParquetFile, nil, nil, nil, count, size)
	require.NoError(e.T, err)
	added := []manifest.AddedFile{{File: b.EqualityFieldIDs(ids).Build()}}
	e.CommitChanges(tbl, manifest.FileChanges{SnapshotID: tbl.CurrentSnapshot().SnapshotID, Add: added})
}

func (e *fixture) evolveSchema(change func(*table.UpdateSchema)) {
	e.T.Helper()
	e.Commit(func(tx *table.Transaction) {
		update := tx.UpdateSchema(true, true)
		change(update)
		require.NoError(e.T, update.Commit())
	})
}

// requireSurvivors checks that a rewrite and a conversion keep exactly the rows with the given
// values in the first column. It commits nothing.
func (e *fixture) requireSurvivors(want ...int64) {
	e.T.Helper()
	ctx, tbl := e.T.Context(), e.Load()
	idsOf := func(files []snapshot.File) (ids []int64) {
		batches, err := scanFiles(e.T, tbl, files, table.WithSelectedFields("id"))
		require.NoError(e.T, err)
		for _, rec := range batches {
			ids = append(ids, rec.Column(0).(*array.Int64).Int64Values()...)
		}
		return ids
	}

	res := rewriteWith(e.T, tbl, e.plan(planner.Options{RewriteAll: true}), Options{Verify: true})[0]
	assert.Equal(e.T, want, idsOf([]snapshot.File{{Data: res.Outputs[0]}}))

	conversion, err := New(Options{}).ConvertDeletes(ctx, tbl, tableio.New(), planner.NextConversion(tbl, e.plan(planner.Options{ConvertDeletes: true}), new(snapshot.Coverage)))
	require.NoError(e.T, err)
	require.Len(e.T, conversion.outputs, 1)
	data, deletes := conversion.outputs[0].file.Data, []iceberg.DataFile{conversion.outputs[0].deletes}
	assert.Equal(e.T, want, idsOf([]snapshot.File{{Data: data, Applied: deletesForPath(deletes, data.FilePath())}}), "conversion")
}

// newNestedKeyFixture returns a table with two numbers, a struct and a list.
func newNestedKeyFixture(t *testing.T, rows ...string) *fixture {
	t.Helper()
	number := func(id int, name string) iceberg.NestedField {
		return iceberg.NestedField{ID: id, Name: name, Type: iceberg.PrimitiveTypes.Int32}
	}
	e := newFixture(t, iceberg.NewSchema(0,
		iceberg.NestedField{ID: 1, Name: "id", Type: iceberg.PrimitiveTypes.Int64}, number(2, "k"),
		iceberg.NestedField{ID: 3, Name: "s", Type: &iceberg.StructType{FieldList: []iceberg.NestedField{number(4, "a"), number(5, "b"), number(6, "c")}}},
		iceberg.NestedField{ID: 7, Name: "l", Type: &iceberg.ListType{ElementID: 8, Element: iceberg.PrimitiveTypes.Int32}},
	), *iceberg.UnpartitionedSpec, nil)
	e.AppendJSON(rows...)
	return e
}

func intKey(id int, name string) arrow.Field { return arrowField(id, name, arrow.PrimitiveTypes.Int32) }

// keysInStruct returns a delete file with the given fields of the struct s.
func keysInStruct(row string, fields ...arrow.Field) externalFile {
	return externalFile{fields: []arrow.Field{arrowField(3, "s", arrow.StructOf(fields...))}, rows: []string{`{"s":` + row + `}`}}
}

func TestEqualityDeletes_ResolveKeysByFieldID(t *testing.T) {
	long := iceberg.PrimitiveTypes.Int64
	drop := func(path ...string) func(*table.UpdateSchema) {
		return func(u *table.UpdateSchema) { u.DeleteColumn(path) }
	}
	addKey := func(u *table.UpdateSchema) { u.AddColumn([]string{"s", "d"}, long, "", false, nil) }
	onB := keysInStruct(`{"b":1}`, intKey(5, "b"))
	onK := externalFile{fields: []arrow.Field{intKey(2, "k")}, rows: []string{`{"k":1}`}}

	// Each delete removes the row with the ID 10.
	for name, c := range map[string]struct {
		changes []func(*table.UpdateSchema)
		deletes externalFile
		ids     []int
	}{
		"sibling dropped": {[]func(*table.UpdateSchema){drop("s", "a")}, onB, []int{5}},
		"key dropped":     {[]func(*table.UpdateSchema){drop("s", "b")}, onB, []int{5}},
		"struct dropped":  {[]func(*table.UpdateSchema){drop("s")}, onB, []int{5}},
		"name reused": {[]func(*table.UpdateSchema){
			drop("k"), func(u *table.UpdateSchema) { u.AddColumn([]string{"k"}, long, "", false, nil) },
		}, onK, []int{2}},
		"names swapped": {[]func(*table.UpdateSchema){
			func(u *table.UpdateSchema) { u.RenameColumn([]string{"s", "b"}, "x") },
			func(u *table.UpdateSchema) { u.RenameColumn([]string{"s", "c"}, "b") },
		}, onB, []int{5}},
		"promoted and dropped": {[]func(*table.UpdateSchema){
			func(u *table.UpdateSchema) {
				u.UpdateColumn([]string{"s", "b"}, table.ColumnUpdate{FieldType: iceberg.Optional[iceberg.Type]{Val: long, Valid: true}})
			},
			drop("s", "b"),
		}, keysInStruct(`{"b":1}`, arrowField(5, "b", arrow.PrimitiveTypes.Int64)), []int{5}},
		"reordered, with another column": {
			[]func(*table.UpdateSchema){func(u *table.UpdateSchema) { u.MoveFirst([]string{"s", "c"}) }},
			keysInStruct(`{"c":2,"a":9,"b":1}`, intKey(6, "c"), intKey(4, "a"), intKey(5, "b")), []int{5, 6},
		},
		"key added later": {
			[]func(*table.UpdateSchema){addKey},
			keysInStruct(`{"b":1,"d":null}`, intKey(5, "b"), arrowField(9, "d", arrow.PrimitiveTypes.Int64)), []int{9, 5},
		},
	} {
		t.Run(name, func(t *testing.T) {
			e := newNestedKeyFixture(t, `{"id":10,"k":1,"s":{"a":0,"b":1,"c":2}}`, `{"id":20,"k":2,"s":{"a":0,"b":2,"c":1}}`, `{"id":30}`)
			for _, change := range c.changes {
				e.evolveSchema(change)
			}
			e.commitKeys(c.deletes, c.ids...)

			e.requireSurvivors(20, 30)
		})
	}
}

func TestEqualityDeletes_EveryKeyType(t *testing.T) {
	testenv.SkipIfShort(t)
	p := iceberg.PrimitiveTypes
	for _, c := range []struct {
		column        iceberg.Type
		stored        arrow.DataType // in the delete file
		deleted, kept string
	}{
		{p.UUID, extensions.NewUUIDType(), `"f79c3e09-677c-4bbd-a479-3f349cb785e7"`, `"f79c3e09-677c-4bbd-a479-3f349cb785e8"`},
		{iceberg.FixedTypeOf(3), &arrow.FixedSizeBinaryType{ByteWidth: 3}, `"YWJj"`, `"YWJk"`},
		{iceberg.DecimalTypeOf(20, 2), &arrow.Decimal128Type{Precision: 9, Scale: 2}, `"-1.25"`, `"1.25"`},
		{p.Binary, arrow.BinaryTypes.Binary, `""`, `null`},
		{p.String, arrow.BinaryTypes.String, `null`, `""`},
		{p.Bool, arrow.FixedWidthTypes.Boolean, `false`, `true`},
		{p.Float64, arrow.PrimitiveTypes.Float32, `1.5`, `2.5`},
		{p.Date, arrow.FixedWidthTypes.Date32, `"1969-12-31"`, `"1970-01-01"`},
		{p.Time, arrow.FixedWidthTypes.Time64us, `"10:00:00"`, `"10:00:01"`},
		{p.TimestampTz, &arrow.TimestampType{Unit: arrow.Millisecond, TimeZone: "UTC"}, `"2024-02-29T12:00:00Z"`, `"2024-02-29T12:00:00.000001Z"`},
	} {
		t.Run(c.column.String(), func(t *testing.T) {
			e := newFixture(t, iceberg.NewSchema(0,
				iceberg.NestedField{ID: 1, Name: "id", Type: p.Int64}, iceberg.NestedField{ID: 2, Name: "x", Type: c.column},
			), *iceberg.UnpartitionedSpec, nil)
			e.AppendJSON(fmt.Sprintf(`{"id":10,"x":%s}`, c.deleted), fmt.Sprintf(`{"id":20,"x":%s}`, c.kept))
			e.commitKeys(externalFile{fields: []arrow.Field{arrowField(2, "x", c.stored)}, rows: rowsWithX([]string{c.deleted})}, 2)
			e.requireSurvivors(20)

			e.evolveSchema(func(u *table.UpdateSchema) { u.DeleteColumn([]string{"x"}) })
			e.requireSurvivors(20)
		})
	}
}

func TestEqualityDeletes_KeyAfterDroppedColumn(t *testing.T) {
	e := newFixture(t, iceberg.NewSchema(0,
		iceberg.NestedField{ID: 1, Name: "id", Type: iceberg.PrimitiveTypes.Int64},
		iceberg.NestedField{ID: 2, Name: "s", Type: &iceberg.StructType{FieldList: []iceberg.NestedField{{ID: 3, Name: "a", Type: iceberg.PrimitiveTypes.Int32}}}},
		iceberg.NestedField{ID: 4, Name: "k", Type: iceberg.PrimitiveTypes.Int32},
	), *iceberg.UnpartitionedSpec, nil)
	e.AppendJSON(`{"id":10,"s":{"a":2},"k":1}`, `{"id":20,"s":{"a":1},"k":2}`)
	e.commitKeys(externalFile{fields: []arrow.Field{intKey(4, "k")}, rows: []string{`{"k":1}`}}, 4)
	e.evolveSchema(func(u *table.UpdateSchema) { u.DeleteColumn([]string{"s"}) })
	e.requireSurvivors(20)
}

func TestEqualityDeletes_NullInStruct(t *testing.T) {
	for _, null := range []string{`null`, `{"b":null}`} {
		e := newNestedKeyFixture(t, `{"id":10,"s":`+null+`}`, `{"id":20,"s":{"b":0}}`)
		e.commitKeys(keysInStruct(null, intKey(5, "b")), 5)
		e.requireSurvivors(20)
	}
}

func TestEqualityDeletes_SkipUncertainKeys(t *testing.T) {
	onB := keysInStruct(`{"b":1}`, intKey(5, "b"))
	for reason, c := range map[string]struct {
		deletes externalFile
		id      int
	}{
		"is in no schema of the table": {externalFile{fields: []arrow.Field{intKey(99, "x")}, rows: []string{`{"x":1}`}}, 99},
		"does not store key column 6":  {onB, 6},
		"s is not a primitive column":  {onB, 3},
		"outside lists and maps":       {onB, 8},
		"k is not stored as int":       {externalFile{fields: []arrow.Field{arrowField(2, "k", arrow.BinaryTypes.String)}, rows: []string{`{"k":"1"}`}}, 2},
		"readers disagree":             {keysInStruct(`{"b":null}`, intKey(5, "b")), 5},
	} {
		t.Run(reason, func(t *testing.T) {
			e := newNestedKeyFixture(t, `{"id":10,"k":1,"s":{"b":1}}`, `{"id":20}`)
			e.commitKeys(c.deletes, c.id)

			results, err := New(Options{}).Rewrite(t.Context(), e.Load(), tableio.New(), e.plan(planner.Options{RewriteAll: true}).Groups)
			require.NoError(t, err)
			require.ErrorIs(t, results[0].Err, datafile.ErrUnsupported)
			require.ErrorContains(t, results[0].Err, reason)
		})
	}
}

// A writer that still has the old schema deletes by a column that the outputs no longer store.
func TestRebase_DropsGroupAfterDeleteByDroppedColumn(t *testing.T) {
	e := newNestedKeyFixture(t, `{"id":10,"k":1}`, `{"id":20,"k":2}`)
	e.evolveSchema(func(u *table.UpdateSchema) { u.DeleteColumn([]string{"k"}) })
	pending := e.beginRewrite(Options{}, planner.Options{})
	e.commitKeys(externalFile{fields: []arrow.Field{intKey(2, "k")}, rows: []string{`{"k":1}`}}, 2)

	pending.rebase()
	require.ErrorIs(t, pending.results[0].Err, ErrChanged)
}
