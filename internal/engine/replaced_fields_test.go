package engine

import (
	"fmt"
	"testing"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/planner"
)

// A file that has none of the current fields of a struct, or of the table, can still be spliced. If
// its rows must be decoded, the file is skipped and the rest of its group is rewritten.
func TestRewrite_AllFieldsReplaced(t *testing.T) {
	p := iceberg.PrimitiveTypes
	structType := func(id int) iceberg.Type {
		return &iceberg.StructType{FieldList: []iceberg.NestedField{{ID: id, Name: "a", Type: p.Int64}}}
	}

	for name, c := range map[string]struct {
		typ           iceberg.Type
		parent        []string // path of the struct whose fields are replaced; nil for the table
		before, after string   // JSON values of x before and after the change
		skipReason    string
	}{
		"struct":           {structType(3), []string{"x"}, `{"a":1}`, `{"b":2}`, "fields that column x has now"},
		"struct in a list": {&iceberg.ListType{ElementID: 3, Element: structType(4)}, []string{"x", "element"}, `[{"a":1},null]`, `[{"b":2}]`, "fields that column x has now"},
		"struct in a map":  {&iceberg.MapType{KeyID: 3, KeyType: p.String, ValueID: 4, ValueType: structType(5)}, []string{"x", "value"}, `[{"key":"k","value":{"a":1}}]`, `[{"key":"k","value":{"b":2}}]`, "fields that column value has now"},
		"all columns":      {p.Int64, nil, `1`, `2`, "it has none of the table's columns"},
	} {
		t.Run(name, func(t *testing.T) {
			e := newFixture(t, iceberg.NewSchema(0, iceberg.NestedField{ID: 1, Name: "id", Type: p.Int64}, iceberg.NestedField{ID: 2, Name: "x", Type: c.typ}),
				*iceberg.UnpartitionedSpec, nil)
			for i := range 2 {
				e.AppendJSON(fmt.Sprintf(`{"id":%d,"x":%s}`, i, c.before), `{"id":9}`)
			}
			e.UpdateSchema(func(u *table.UpdateSchema) {
				if c.parent == nil {
					u.AddColumn([]string{"id2"}, p.Int64, "", false, nil).DeleteColumn([]string{"id"}).DeleteColumn([]string{"x"})
					return
				}
				u.AddColumn(append(c.parent[:len(c.parent):len(c.parent)], "b"), p.Int64, "", false, nil).DeleteColumn(append(c.parent[:len(c.parent):len(c.parent)], "a"))
			})
			for i := range 2 {
				if c.parent == nil {
					e.AppendJSON(fmt.Sprintf(`{"id2":%d}`, 5+i))
				} else {
					e.AppendJSON(fmt.Sprintf(`{"id":%d,"x":%s}`, 5+i, c.after))
				}
			}

			o := planner.Options{MinInputFiles: 2}
			tbl, planned := e.Load(), e.plan(o)
			for _, ro := range []Options{{Engine: EngineGeneral}, {Verify: true}} {
				res := rewriteWith(t, tbl, planned, ro)[0]
				require.Len(t, res.Skipped, 1)
				assert.Equal(t, 2, res.Skipped[0].Files)
				assert.Contains(t, res.Skipped[0].Reason, c.skipReason)
				assert.EqualValues(t, 2, res.RowsOut)
			}

			require.NoError(t, Inspect(t.Context(), tbl, planned))
			require.Empty(t, planned.Skipped, "a dry run skips nothing either")
			res := rewriteWith(t, tbl, planned, Options{})
			assert.Equal(t, EngineSplice, res[0].Engine.Name, res[0].Engine)
			assert.EqualValues(t, 6, res[0].RowsOut)

			if c.parent != nil {
				for skips, order := range []planner.Options{{MinInputFiles: 2, SortBy: "id"}, {MinInputFiles: 2, ClusterBy: "id"}} {
					planned = e.plan(order)
					res = rewriteWith(t, tbl, planned, Options{})
					require.NoError(t, Inspect(t.Context(), tbl, planned))
					assert.Len(t, planned.Skipped, skips, "only clustering reads files through Arrow")
					assert.ElementsMatch(t, planned.Skipped, res[0].Skipped)
				}

				deleted := e.DeleteByColumn(1, `{"id":9}`)
				planned = e.plan(o)
				res = rewriteWith(t, deleted, planned, Options{})
				require.NoError(t, Inspect(t.Context(), deleted, planned))
				assert.Len(t, planned.Skipped, 1)
				assert.Equal(t, planned.Skipped, res[0].Skipped)
			}
		})
	}
}
