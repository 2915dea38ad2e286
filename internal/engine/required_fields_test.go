package engine

import (
	"testing"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/engine/datafile"
	"compactor/internal/planner"
	"compactor/internal/store/tableio"
	"compactor/internal/testing/testenv"
)

// requiredFieldsSchema returns a schema whose nested fields are all required.
func requiredFieldsSchema() *iceberg.Schema {
	p := iceberg.PrimitiveTypes
	inner := &iceberg.StructType{FieldList: []iceberg.NestedField{
		{ID: 7, Name: "a", Type: p.Int64, Required: true},
		{ID: 8, Name: "l", Type: &iceberg.ListType{ElementID: 9, Element: p.String, ElementRequired: true}, Required: true},
	}}
	return iceberg.NewSchema(0,
		iceberg.NestedField{ID: 1, Name: "id", Type: p.Int64, Required: true},
		iceberg.NestedField{ID: 2, Name: "m", Type: &iceberg.MapType{KeyID: 3, KeyType: p.String, ValueID: 4, ValueType: inner, ValueRequired: true}},
		iceberg.NestedField{ID: 5, Name: "s", Type: &iceberg.StructType{FieldList: []iceberg.NestedField{{ID: 6, Name: "b", Type: p.String, Required: true}}}},
	)
}

func TestRequiredFields_Nested(t *testing.T) {
	e := newFixture(t, requiredFieldsSchema(), *iceberg.UnpartitionedSpec, nil)
	want := e.addFileTwice()

	out := e.compactAndCompare(planner.Options{RewriteAll: true}, Options{})
	require.Len(t, out.results, 1)
	assert.Equal(t, want, e.rows())
	assertExactMetrics(t, e.Load(), out.results[0].Outputs)
}

// addFileTwice adds the same file twice and returns the rows of both.
func (e *fixture) addFileTwice() []string {
	rows := []string{
		`{"id":1,"m":[{"key":"k","value":{"a":1,"l":["x","y"]}},{"key":"j","value":{"a":2,"l":[]}}],"s":{"b":"v"}}`,
		`{"id":2,"m":null,"s":null}`, `{"id":3,"m":[],"s":{"b":""}}`,
	}
	sc, err := table.SchemaToArrowSchemaWithOptions(e.Load().Schema(), table.ArrowSchemaOptions{IncludeFieldIDs: true})
	require.NoError(e.T, err)
	for range 2 {
		e.addFile(externalFile{fields: sc.Fields(), rows: rows})
	}
	return e.expectedRows(2, rows...)
}

func TestRequiredFields_PartitionEvolution(t *testing.T) {
	e := newFixture(t, requiredFieldsSchema(), *iceberg.UnpartitionedSpec, nil)
	want := e.addFileTwice()
	e.Commit(func(tx *table.Transaction) {
		require.NoError(t, tx.UpdateSpec(true).AddField("id", iceberg.BucketTransform{NumBuckets: 2}, "b").Commit())
	})

	e.compact(planner.Options{RewriteAll: true}, Options{})
	assert.Equal(t, want, e.rows())
}

// The input files violate the schema with nulls in required columns, which an output cannot represent.
func TestRequiredFields_NullSkipsFile(t *testing.T) {
	testenv.SkipIfShort(t)
	for name, row := range map[string]string{
		"id":      `{"id":null,"m":[],"s":{"b":""}}`,
		"b":       `{"id":1,"m":[],"s":{"b":null}}`,
		"a":       `{"id":1,"m":[{"key":"k","value":{"a":null,"l":[]}}],"s":null}`,
		"l":       `{"id":1,"m":[{"key":"k","value":{"a":1,"l":null}}],"s":null}`,
		"element": `{"id":1,"m":[{"key":"k","value":{"a":1,"l":["x",null]}}],"s":null}`,
		"value":   `{"id":1,"m":[{"key":"k","value":null}],"s":null}`,
	} {
		t.Run(name, func(t *testing.T) {
			e := newFixture(t, requiredFieldsSchema(), *iceberg.UnpartitionedSpec, nil)
			nullable, err := table.SchemaToArrowSchemaWithOptions(withOptionalFields(e.Load().Schema()), table.ArrowSchemaOptions{IncludeFieldIDs: true})
			require.NoError(t, err)
			for range 2 {
				e.addFile(externalFile{fields: nullable.Fields(), rows: []string{row}})
			}
			disk := e.FilesOnDisk()
			for _, sortBy := range []string{"", "id"} {
				results, err := New(Options{}).Rewrite(t.Context(), e.Load(), tableio.New(), e.plan(planner.Options{MinInputFiles: 2, SortBy: sortBy}).Groups)
				require.NoError(t, err)
				require.ErrorIs(t, results[0].Err, datafile.ErrUnsupported)
				require.ErrorContains(t, results[0].Err, "required")
				assert.Equal(t, disk, e.FilesOnDisk())
			}
		})
	}
}

// withOptionalFields returns a copy of sc in which every field is optional.
func withOptionalFields(sc *iceberg.Schema) *iceberg.Schema {
	var loosen func(iceberg.Type) iceberg.Type
	fields := func(in []iceberg.NestedField) (out []iceberg.NestedField) {
		for _, f := range in {
			f.Required, f.Type = false, loosen(f.Type)
			out = append(out, f)
		}
		return out
	}
	loosen = func(typ iceberg.Type) iceberg.Type {
		switch typ := typ.(type) {
		case *iceberg.StructType:
			return &iceberg.StructType{FieldList: fields(typ.FieldList)}
		case *iceberg.ListType:
			return &iceberg.ListType{ElementID: typ.ElementID, Element: loosen(typ.Element)}
		case *iceberg.MapType:
			return &iceberg.MapType{KeyID: typ.KeyID, KeyType: typ.KeyType, ValueID: typ.ValueID, ValueType: loosen(typ.ValueType)}
		default:
			return typ
		}
	}

	return iceberg.NewSchema(0, fields(sc.Fields())...)
}

func TestRequiredFields_InNullStruct(t *testing.T) {
	inner := &iceberg.StructType{FieldList: []iceberg.NestedField{{ID: 4, Name: "n", Type: iceberg.PrimitiveTypes.Int32, Required: true}}}
	outer := &iceberg.StructType{FieldList: []iceberg.NestedField{{ID: 3, Name: "in", Type: inner, Required: true}}}
	sc := iceberg.NewSchema(0, iceberg.NestedField{ID: 1, Name: "id", Type: iceberg.PrimitiveTypes.Int64}, iceberg.NestedField{ID: 2, Name: "s", Type: outer})
	e := newFixture(t, sc, *iceberg.UnpartitionedSpec, nil)
	nullable, err := table.SchemaToArrowSchemaWithOptions(withOptionalFields(e.Load().Schema()), table.ArrowSchemaOptions{IncludeFieldIDs: true})
	require.NoError(t, err)
	for range 2 {
		e.addFile(externalFile{fields: nullable.Fields(), rows: []string{`{"id":2,"s":null}`, `{"id":1,"s":{"in":{"n":7}}}`}})
	}

	for _, sortBy := range []string{"", "s.in.n"} {
		res := rewriteWith(t, e.Load(), e.plan(planner.Options{MinInputFiles: 2, SortBy: sortBy}), Options{Verify: true})[0]
		assert.EqualValues(t, 2, res.Outputs[0].NullValueCounts()[4])
		assert.EqualValues(t, 4, res.RowsOut)
	}
}
