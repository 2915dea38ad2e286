package splice

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/apache/arrow-go/v18/arrow"
	"github.com/apache/arrow-go/v18/arrow/array"
	"github.com/apache/arrow-go/v18/arrow/memory"
	arrowparquet "github.com/apache/arrow-go/v18/parquet"
	"github.com/apache/arrow-go/v18/parquet/pqarrow"
	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/parquet/schema"
	"compactor/internal/testing/rewritetest"
	"compactor/internal/testing/testenv"
)

// lineageFile returns a file in which only some rows store a row ID or sequence number.
func lineageFile(t *testing.T, sc *iceberg.Schema) []byte {
	t.Helper()
	as, err := table.SchemaToArrowSchemaWithOptions(sc, table.ArrowSchemaOptions{IncludeFieldIDs: true})
	require.NoError(t, err)
	rec, _, err := array.RecordFromJSON(memory.DefaultAllocator, as, strings.NewReader(`[
		{"id":1,"_row_id":7,"_last_updated_sequence_number":2}, {"id":2}, {"id":3,"_row_id":8}, {"id":4,"_last_updated_sequence_number":3},
		{"id":5,"_row_id":9,"_last_updated_sequence_number":4}]`))
	require.NoError(t, err)
	var out bytes.Buffer
	tbl := array.NewTableFromRecords(as, []arrow.RecordBatch{rec})
	require.NoError(t, pqarrow.WriteTable(tbl, &out, 3, arrowparquet.NewWriterProperties(), pqarrow.DefaultWriterProps()))
	return out.Bytes()
}

func TestTransform_InheritsRowLineage(t *testing.T) {
	sc := iceberg.SchemaWithRowLineage(iceberg.NewSchema(0, iceberg.NestedField{ID: 1, Name: "id", Type: iceberg.PrimitiveTypes.Int64}))
	first := int64(100)
	for name, c := range map[string]struct {
		lineage Lineage
		deleted int64
		want    string
	}{
		"all": {Lineage{&first, 50}, -1, `[{"id":1,"row":7,"seq":2},{"id":2,"row":101,"seq":50},{"id":3,"row":8,"seq":50},` +
			`{"id":4,"row":103,"seq":3},{"id":5,"row":9,"seq":4}]`},
		"second row deleted": {Lineage{&first, 50}, 1, `[{"id":1,"row":7,"seq":2},{"id":3,"row":8,"seq":50},` +
			`{"id":4,"row":103,"seq":3},{"id":5,"row":9,"seq":4}]`},
		"no first row ID": {Lineage{nil, 50}, -1, `[{"id":1,"row":7,"seq":2},{"id":2,"row":null,"seq":50},{"id":3,"row":8,"seq":50},` +
			`{"id":4,"row":null,"seq":3},{"id":5,"row":9,"seq":4}]`},
	} {
		t.Run(name, func(t *testing.T) {
			f, err := OpenBytes(lineageFile(t, sc), &schema.Resolver{Schema: sc}, nil)
			require.NoError(t, err)
			var rowGroups []RowGroup
			for _, rg := range f.RowGroups() {
				rg, err = rg.WithLineage(c.lineage).WithoutRows(func(pos int64) bool { return pos == c.deleted }).Load()
				require.NoError(t, err)
				rowGroups = append(rowGroups, rg)
			}
			require.Len(t, rowGroups, 2)

			var out bytes.Buffer
			w := newTestWriter(&out, f.Schema, Options{Column: columnOptions()})
			require.NoError(t, w.concatenate(t.Context(), rowGroups))

			err = w.finish()
			require.NoError(t, err)
			got := readTable(t, out.Bytes())
			rows := make([]arrow.Array, 3)
			for i := range rows {
				rows[i] = got.Column(i).Data().Chunk(0)
			}

			short := arrow.NewSchema([]arrow.Field{
				{Name: "id", Type: arrow.PrimitiveTypes.Int64}, {Name: "row", Type: arrow.PrimitiveTypes.Int64}, {Name: "seq", Type: arrow.PrimitiveTypes.Int64},
			}, nil)
			encoded, err := array.NewRecordBatch(short, rows, got.NumRows()).MarshalJSON()
			require.NoError(t, err)
			assert.JSONEq(t, c.want, string(encoded))
		})
	}
}

// evolvingSchema returns a schema before or after promoting types and adding nested columns, a
// default and row lineage.
func evolvingSchema(evolved bool) *iceberg.Schema {
	p := iceberg.PrimitiveTypes
	integer, float, decimal := p.Int32, p.Float32, iceberg.DecimalTypeOf(5, 2)
	if evolved {
		integer, float, decimal = p.Int64, p.Float64, iceberg.DecimalTypeOf(30, 2)
	}
	group := func(id int) iceberg.Type {
		fields := []iceberg.NestedField{{ID: id, Name: "old", Type: &iceberg.ListType{ElementID: id + 1, Element: integer}}}
		if evolved {
			fields = append(fields, iceberg.NestedField{ID: id + 2, Name: "flat", Type: p.String},
				iceberg.NestedField{ID: id + 3, Name: "repeated", Type: &iceberg.ListType{ElementID: id + 4, Element: p.Bool}})
		}
		return &iceberg.StructType{FieldList: fields}
	}

	fields := []iceberg.NestedField{
		{ID: 1, Name: "f", Type: float}, {ID: 2, Name: "d", Type: decimal}, {ID: 3, Name: "one", Type: group(10)},
		{ID: 4, Name: "many", Type: &iceberg.ListType{ElementID: 5, Element: group(20)}},
	}
	if !evolved {
		return keySchema(fields...)
	}
	return iceberg.SchemaWithRowLineage(keySchema(append(fields,
		iceberg.NestedField{ID: 6, Name: "absent", Type: group(30)},
		iceberg.NestedField{ID: 7, Name: "seven", Type: p.Int64, InitialDefault: int64(7)})...))
}

// The reference is the same rows, written by arrow-go in the evolved schema.
func TestTransform_MatchesEvolvedFile(t *testing.T) {
	testenv.SkipIfShort(t)
	const rows = 300
	groups := []string{`null`, `{"old":null}`, `{"old":[]}`, `{"old":[-1,null,2,3,4,5,6]}`, `{"old":[7]}`}
	stored := func(i int) string {
		many := []string{`null`, `[]`, "[" + strings.Join(groups[i%5:], ",") + "]"}[i%3]
		return fmt.Sprintf(`"k":%d,"f":%d.5,"d":"%[2]d.25","one":%s,"many":%s`, i%11, i-100, groups[i%5], many)
	}
	sc := evolvingSchema(true)
	want := readLeafRows(t, jsonFile(t, sc, zstdCell("plain"), rows, func(i int) string {
		return fmt.Sprintf(`{%s,"seven":7,"_row_id":%d,"_last_updated_sequence_number":9}`, stored(i), 1000+i)
	}))

	for seed, cell := range rewritetest.Cells() {
		if cell.Codec != "snappy" || cell.Nulls != "some" {
			continue
		}
		t.Run(fmt.Sprintf("%s-seed%d", cell, seed), func(t *testing.T) {
			r := rand.New(rand.NewPCG(uint64(seed), 0))
			raw, deleted := jsonFile(t, evolvingSchema(false), cell, rows, func(i int) string { return "{" + stored(i) + "}" }), randomDeletes(r, rows)
			rg := loadRowGroup(t, sc, raw).WithLineage(Lineage{FirstRowID: new(int64(1000)), Sequence: 9}).WithoutRows(deleted)
			checkPipeline(t, r, sc, slices.Collect(rg.Split(2+r.Int64N(5))), liveRows(want, deleted))
		})
	}
}
