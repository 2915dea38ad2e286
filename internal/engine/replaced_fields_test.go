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

// A file that has none of the current fields of a struct, or of the table, still has rows and nulls.
func TestRewrite_AllFieldsReplaced(t *testing.T) {
	p := iceberg.PrimitiveTypes
	structType := func(id int) iceberg.Type {
		return &iceberg.StructType{FieldList: []iceberg.NestedField{{ID: id, Name: "a", Type: p.Int64}}}
	}

	for name, c := range map[string]struct {
		typ           iceberg.Type
		parent        []string // path of the struct whose fields are replaced; nil for the table
		before, after string   // JSON values of x before and after the change
	}{
		"struct":           {structType(3), []string{"x"}, `{"a":1}`, `{"b":2}`},
		"struct in a list": {&iceberg.ListType{ElementID: 3, Element: structType(4)}, []string{"x", "element"}, `[{"a":1},null]`, `[{"b":2}]`},
		"struct in a map":  {&iceberg.MapType{KeyID: 3, KeyType: p.String, ValueID: 4, ValueType: structType(5)}, []string{"x", "value"}, `[{"key":"k","value":{"a":1}}]`, `[{"key":"k","value":{"b":2}}]`},
		"all columns":      {p.Int64, nil, `1`, `2`},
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

			o := planner.Options{RewriteAll: true}
			tbl, planned := e.Load(), e.plan(o)
			require.NoError(t, Inspect(t.Context(), tbl, planned))
			require.Empty(t, planned.Skipped)

			orders, rows := []planner.Options{o}, 6
			if c.parent != nil {
				e.DeleteByColumn(1, `{"id":9}`)
				rows -= 2
				orders = append(orders, planner.Options{MinInputFiles: 2, SortBy: "id"}, planner.Options{MinInputFiles: 2, ClusterBy: "id"})
			}
			for _, order := range orders {
				assert.EqualValues(t, rows, rewriteWith(t, e.Load(), e.plan(order), Options{Verify: true})[0].RowsOut)
			}
		})
	}
}
