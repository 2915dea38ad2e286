package engine

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/apache/arrow-go/v18/arrow"
	"github.com/apache/arrow-go/v18/parquet"
	"github.com/apache/iceberg-go"
	iceio "github.com/apache/iceberg-go/io"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/iceberg/property"
	"compactor/internal/parquet/splice"
	"compactor/internal/planner"
	"compactor/internal/store"
	"compactor/internal/store/backends"
	"compactor/internal/testing/localtable"
)

// withCopyingStore returns tbl backed by a store that supports server-side range copies.
func withCopyingStore(t *testing.T, tbl *table.Table) *table.Table {
	t.Helper()
	s, err := backends.New(store.Options{Wrap: func(b store.Backend) store.Backend { return copiesOnlyURIs{b} }})
	require.NoError(t, err)
	return table.New(tbl.Identifier(), tbl.Metadata(), tbl.MetadataLocation(),
		func(ctx context.Context) (iceio.IO, error) { return s.FS(ctx, nil), nil }, nil)
}

// copiesOnlyURIs treats a path without a scheme like a file in another store.
type copiesOnlyURIs struct{ store.Backend }

func (i copiesOnlyURIs) CanCopy(ctx context.Context, from, to string) error {
	if !strings.Contains(from, "://") {
		return errors.ErrUnsupported
	}
	return i.Backend.CanCopy(ctx, from, to)
}

func promoteColumn(path string, to iceberg.Type) func(u *table.UpdateSchema) {
	return func(u *table.UpdateSchema) {
		u.UpdateColumn([]string{path}, table.ColumnUpdate{FieldType: iceberg.Optional[iceberg.Type]{Val: to, Valid: true}})
	}
}

func TestSplice_DecodesOnlyPromotedColumns(t *testing.T) {
	p := iceberg.PrimitiveTypes
	sc := iceberg.NewSchema(0,
		iceberg.NestedField{ID: 1, Name: "id", Type: p.Int64},
		iceberg.NestedField{ID: 2, Name: "i", Type: p.Int32},
		iceberg.NestedField{ID: 3, Name: "f", Type: p.Float32},
		iceberg.NestedField{ID: 4, Name: "d", Type: iceberg.DecimalTypeOf(9, 2)},
		iceberg.NestedField{ID: 5, Name: "s", Type: p.String},
	)
	e := newFixture(t, sc, *iceberg.UnpartitionedSpec, nil)
	e.AppendJSON(`{"id":1,"i":-2147483648,"f":-1.5,"d":"-9999999.99","s":"a"}`, `{"id":2,"s":"b"}`)
	e.AppendJSON(`{"id":3,"i":2147483647,"f":0.1,"d":"0.01","s":null}`)

	e.UpdateSchema(promoteColumn("i", p.Int64))
	e.UpdateSchema(promoteColumn("f", p.Float64))
	e.UpdateSchema(promoteColumn("d", iceberg.DecimalTypeOf(38, 2)))
	e.AppendJSON(`{"id":4,"i":9007199254740993,"f":1e300,"d":"123456789012345678901234567890.12","s":"d"}`, `{"id":5}`)

	res := e.compareWithInputs()
	assert.EqualValues(t, 6, res.Pages.ChunksConverted, "three columns of two files")
	assert.EqualValues(t, 5, res.RowsOut)
}

func TestSplice_FillsAddedFieldsAndDefaults(t *testing.T) {
	p := iceberg.PrimitiveTypes
	pair := &iceberg.StructType{FieldList: []iceberg.NestedField{
		{ID: 3, Name: "l", Type: &iceberg.ListType{ElementID: 4, Element: p.String}},
		{ID: 5, Name: "n", Type: p.Int32},
	}}
	sc := iceberg.NewSchema(0,
		iceberg.NestedField{ID: 1, Name: "id", Type: p.Int64},
		iceberg.NestedField{ID: 2, Name: "st", Type: pair},
		iceberg.NestedField{ID: 6, Name: "many", Type: &iceberg.ListType{ElementID: 7, Element: &iceberg.StructType{FieldList: []iceberg.NestedField{
			{ID: 8, Name: "x", Type: p.Bool}}}}},
	)
	e := newFixture(t, sc, *iceberg.UnpartitionedSpec, iceberg.Properties{"format-version": "3"})
	e.AppendJSON(`{"id":1,"st":{"l":["a","b",null],"n":1},"many":[{"x":true},null,{"x":null}]}`, `{"id":2,"st":{"l":[],"n":null},"many":[]}`,
		`{"id":3,"st":null,"many":null}`, `{"id":4,"st":{"l":null,"n":4},"many":[{"x":false}]}`)
	e.AppendJSON(`{"id":5,"st":{"l":["z"],"n":5}}`)

	e.UpdateSchema(func(u *table.UpdateSchema) {
		u.AddColumn([]string{"st", "more"}, p.String, "", false, nil)
		u.AddColumn([]string{"many", "element", "y"}, iceberg.FixedTypeOf(3), "", false, nil)
		u.AddColumn([]string{"st", "deep"}, &iceberg.ListType{ElementID: 100, Element: p.Float64}, "", false, nil)
		u.AddColumn([]string{"word"}, p.String, "", false, iceberg.StringLiteral("preset"))
		u.AddColumn([]string{"count"}, p.Int64, "", false, iceberg.Int64Literal(-7))
	})
	e.AppendJSON(`{"id":6,"st":{"l":["q"],"n":6,"more":"m","deep":[1.5,null]},"many":[{"x":true,"y":"AAEC"}],"word":null,"count":1}`)

	res := e.compareWithInputs()
	assert.EqualValues(t, 6, res.RowsOut)
	assert.Contains(t, orderedRows(t, e.Load(), res.Outputs, false)[0], "preset")
}

func TestSplice_MixedPhysicalTypes(t *testing.T) {
	sc := iceberg.NewSchema(0, iceberg.NestedField{ID: 1, Name: "id", Type: iceberg.PrimitiveTypes.Int64},
		iceberg.NestedField{ID: 2, Name: "x", Type: iceberg.DecimalTypeOf(9, 2)})
	e := newFixture(t, sc, *iceberg.UnpartitionedSpec, nil)
	rows := []string{`{"id":1,"x":"-1.25"}`, `{"id":2,"x":"9999999.99"}`, `{"id":3,"x":"0.00"}`}
	decimal := &arrow.Decimal128Type{Precision: 9, Scale: 2}
	required := arrowField(1, "id", arrow.PrimitiveTypes.Int64)
	required.Nullable = false
	for _, asInteger := range []bool{false, true} {
		e.addFile(externalFile{
			fields: []arrow.Field{arrowField(1, "id", arrow.PrimitiveTypes.Int64), arrowField(2, "x", decimal)}, rows: rows,
			props: []parquet.WriterProperty{parquet.WithStoreDecimalAsInteger(asInteger)},
		})
	}
	e.addFile(externalFile{fields: []arrow.Field{arrowField(1, "id", arrow.PrimitiveTypes.Int32), arrowField(2, "x", &arrow.Decimal128Type{Precision: 5, Scale: 2})},
		rows: []string{`{"id":4,"x":"-999.99"}`, `{"id":null,"x":null}`}})
	e.addFile(externalFile{fields: []arrow.Field{required, arrowField(2, "x", decimal)}, rows: rows})

	res := e.compareWithInputs()
	assert.EqualValues(t, 11, res.RowsOut)
	assert.EqualValues(t, 4, res.Pages.ChunksConverted, "one decimal as integer, two narrow columns, one that is required")
}

// The store copies the files whose physical schema matches the first file's. The other files are
// spliced into the same output, and the result reports why they were not copied.
func TestSplice_PartialServerSideCopy(t *testing.T) {
	sc := iceberg.NewSchema(0, iceberg.NestedField{ID: 1, Name: "id", Type: iceberg.PrimitiveTypes.Int64},
		iceberg.NestedField{ID: 2, Name: "x", Type: iceberg.DecimalTypeOf(9, 2)})
	e := newFixture(t, sc, *iceberg.UnpartitionedSpec, iceberg.Properties{property.CompressionCodecKey: "uncompressed"})
	file := func(id int, asInteger bool) externalFile {
		return externalFile{
			fields: []arrow.Field{arrowField(1, "id", arrow.PrimitiveTypes.Int64), arrowField(2, "x", &arrow.Decimal128Type{Precision: 9, Scale: 2})},
			rows:   []string{fmt.Sprintf(`{"id":%d,"x":"-1.25"}`, id), `{"id":null,"x":"3.00"}`},
			props:  []parquet.WriterProperty{parquet.WithPageIndexEnabled(true), parquet.WithStoreDecimalAsInteger(asInteger)},
		}
	}

	required := file(1, false)
	required.fields[0].Nullable, required.rows = false, required.rows[:1]
	for _, f := range []externalFile{required, file(2, false), file(3, false), file(4, true)} {
		e.addFile(f)
	}

	path, count, size := e.writeExternalFile(file(5, false))
	external, err := iceberg.NewDataFileBuilder(*iceberg.UnpartitionedSpec, iceberg.EntryContentData, path, iceberg.ParquetFile, nil, nil, nil, count, size)
	require.NoError(t, err)
	e.Commit(func(tx *table.Transaction) {
		require.NoError(t, tx.AddDataFiles(t.Context(), []iceberg.DataFile{external.Build()}, nil, table.WithoutAutoNameMapping()))
	})

	tbl := withCopyingStore(t, e.Load())
	res := rewriteWith(t, tbl, e.plan(planner.Options{RewriteAll: true}), Options{Verify: true, ServerSideCopy: splice.CopyAlways})[0]
	require.Positive(t, res.Pages.BytesCopied)
	require.Equal(t, map[string]int{string(splice.RuleRepresentation): 2, string(ruleCopyUnsupported): 1}, res.NotCopied)
}

func TestSplice_EvolutionToUnpartitioned(t *testing.T) {
	spec := iceberg.NewPartitionSpec(iceberg.PartitionField{SourceIDs: []int{2}, FieldID: 1000, Name: "s", Transform: iceberg.IdentityTransform{}})
	e := newFixture(t, localtable.IDStringSchema, spec, nil)
	e.AppendJSON(`{"id":1,"s":"a"}`, `{"id":2,"s":"a"}`)
	e.AppendJSON(`{"id":3,"s":"a"}`)
	e.Commit(func(tx *table.Transaction) { require.NoError(t, tx.UpdateSpec(true).RemoveField("s").Commit()) })
	current := e.Load().Spec()
	require.True(t, current.IsUnpartitioned())

	res := e.compareWithInputs()
	require.Len(t, res.Outputs, 1)
	assert.Empty(t, res.Outputs[0].Partition())
	assert.EqualValues(t, current.ID(), res.Outputs[0].SpecID())
}

// Spark stores a column as required if the query cannot produce nulls, whatever the table says.
func TestSplice_RequiredColumnsNeedNoConversion(t *testing.T) {
	e := newFixture(t, localtable.IDStringSchema, *iceberg.UnpartitionedSpec, nil)
	id := arrowField(1, "id", arrow.PrimitiveTypes.Int64)
	id.Nullable = false
	for range 2 {
		e.addFile(externalFile{fields: []arrow.Field{id, arrowField(2, "s", arrow.BinaryTypes.String)}, rows: []string{`{"id":1}`}})
	}
	assert.Zero(t, e.compareWithInputs().Pages.ChunksConverted)

	e.addFile(externalFile{fields: []arrow.Field{arrowField(2, "s", arrow.BinaryTypes.String)}, rows: []string{`{"s":"no ID"}`}})
	for _, sortBy := range []string{"", "id"} {
		assert.EqualValues(t, 1, e.compareWithInputsOf(planner.Options{MinInputFiles: 2, SortBy: sortBy}).Outputs[0].NullValueCounts()[1])
	}
}

func TestSplice_MixedNullability(t *testing.T) {
	sc := iceberg.NewSchema(0, iceberg.NestedField{ID: 1, Name: "id", Type: iceberg.PrimitiveTypes.Int64},
		iceberg.NestedField{ID: 2, Name: "l", Type: &iceberg.ListType{ElementID: 3, Element: iceberg.PrimitiveTypes.String}})
	e := newFixture(t, sc, *iceberg.UnpartitionedSpec, nil)
	for i, nullable := range []bool{false, true, false} {
		id, element := arrowField(1, "id", arrow.PrimitiveTypes.Int64), arrowField(3, "element", arrow.BinaryTypes.String)
		id.Nullable, element.Nullable = nullable, nullable
		rows := []string{fmt.Sprintf(`{"id":%d,"l":["a","b"]}`, i), fmt.Sprintf(`{"id":%d,"l":[]}`, 10+i), fmt.Sprintf(`{"id":%d,"l":null}`, 20+i)}
		if nullable {
			rows = append(rows, `{"id":null,"l":[null,"c"]}`)
		}
		e.addFile(externalFile{fields: []arrow.Field{id, arrowField(2, "l", arrow.ListOfField(element))}, rows: rows})
	}

	res := e.compareWithInputs()
	assert.EqualValues(t, 10, res.RowsOut)
	assert.Len(t, res.created, 1)
}

func TestSplice_SanitizesColumnNames(t *testing.T) {
	p := iceberg.PrimitiveTypes
	sc := iceberg.NewSchema(0,
		iceberg.NestedField{ID: 1, Name: "a.b", Type: p.Int64},
		iceberg.NestedField{ID: 2, Name: "9 lives", Type: p.String},
		iceberg.NestedField{ID: 3, Name: "größe/x", Type: &iceberg.StructType{FieldList: []iceberg.NestedField{
			{ID: 4, Name: "in.ner", Type: p.Float64},
			{ID: 5, Name: "l-i", Type: &iceberg.ListType{ElementID: 6, Element: p.Bool}},
			{ID: 7, Name: "m", Type: &iceberg.MapType{KeyID: 8, KeyType: p.String, ValueID: 9, ValueType: p.Date}},
		}}},
	)
	e := newFixture(t, sc, *iceberg.UnpartitionedSpec, nil)
	for i := range 3 {
		e.AppendJSON(fmt.Sprintf(`{"a.b":%d,"9 lives":"x","größe/x":{"in.ner":1.5,"l-i":[true],"m":[{"key":"k","value":"2024-01-01"}]}}`, i))
	}

	var paths []string
	stored := footerOf(t, e.compareWithInputs().Outputs[0]).Schema
	for i := range stored.NumColumns() {
		paths = append(paths, stored.Column(i).Path())
	}
	assert.Equal(t, []string{
		"a_x2Eb", "_9_x20lives", "größe_x2Fx.in_x2Ener", "größe_x2Fx.l_x2Di.list.element", "größe_x2Fx.m.key_value.key", "größe_x2Fx.m.key_value.value",
	}, paths)
}

func TestSort_OlderFilesLackColumns(t *testing.T) {
	p := iceberg.PrimitiveTypes
	e := newFixture(t, localtable.IDStringSchema, *iceberg.UnpartitionedSpec, nil)
	e.AppendSeries(0, 20)
	e.UpdateSchema(func(u *table.UpdateSchema) {
		u.AddColumn([]string{"m"}, &iceberg.MapType{KeyID: 1, KeyType: p.String, ValueID: 2, ValueType: p.Int64}, "", false, nil)
		u.AddColumn([]string{"x"}, p.Int64, "", false, nil).AddColumn([]string{"y"}, p.Float64, "", false, nil)
	})
	e.AppendJSON(`{"id":-1,"m":[{"key":"k","value":1}],"x":2,"y":0.5}`, `{"id":-2,"m":[],"x":1}`)

	for _, o := range []planner.Options{{SortBy: "id"}, {SortBy: "x desc, id"}, {ClusterBy: "x, y"}} {
		o.RewriteAll = true
		assert.EqualValues(t, 22, e.compareWithInputsOf(o).RowsOut)
	}
}
