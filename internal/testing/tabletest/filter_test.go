package tabletest

import (
	"testing"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/catalog"
	"compactor/internal/catalog/registry"
	"compactor/internal/testing/storetest"
)

func TestRows_FilterPredicates(t *testing.T) {
	dir := t.TempDir()
	cat, err := registry.Open(t.Context(), catalog.Options{Catalog: catalog.Settings{
		Type: "sql", URI: dir + "/catalog.db", Warehouse: "file://" + dir,
	}})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, cat.Close()) })

	ident := table.Identifier{"ns", "t"}
	Create(storetest.Context(t.Context(), cat.Store()), t, cat.Client(), ident, iceberg.NewSchema(0,
		iceberg.NestedField{ID: 1, Name: "id", Type: iceberg.PrimitiveTypes.Int64},
		iceberg.NestedField{ID: 2, Name: "s", Type: iceberg.PrimitiveTypes.String},
		iceberg.NestedField{ID: 3, Name: "d", Type: iceberg.PrimitiveTypes.Float64}))
	tbl, err := cat.LoadTable(t.Context(), ident)
	require.NoError(t, err)
	tbl = Append(t, tbl, `[{"id": 1, "s": "ab", "d": 1}, {"id": 2, "s": "b", "d": 2}, {"id": 3}]`)

	id, s, d := iceberg.Reference("id"), iceberg.Reference("s"), iceberg.Reference("d")
	for _, c := range []struct {
		filter iceberg.BooleanExpression
		rows   int
	}{
		{iceberg.EqualTo(id, int64(2)), 1},
		{iceberg.NotEqualTo(id, int64(2)), 2},
		{iceberg.LessThan(id, int64(2)), 1},
		{iceberg.LessThanEqual(id, int64(2)), 2},
		{iceberg.GreaterThan(id, int64(1)), 2},
		{iceberg.GreaterThanEqual(id, int64(1)), 3},
		{iceberg.IsIn(id, int64(1), int64(3), int64(4)), 2},
		{iceberg.NotIn(id, int64(1), int64(3), int64(4)), 1},
		{iceberg.IsNull(s), 1},
		{iceberg.NotNull(s), 2},
		{iceberg.StartsWith(s, "a"), 1},
		{iceberg.NotStartsWith(s, "a"), 1},
		{iceberg.IsNaN(d), 0},
		{iceberg.NotNaN(d), 3},
		{iceberg.NewAnd(iceberg.EqualTo(id, int64(1)), iceberg.EqualTo(s, "ab")), 1},
		{iceberg.NewOr(iceberg.EqualTo(id, int64(1)), iceberg.EqualTo(s, "b")), 2},
		{iceberg.NewNot(iceberg.NewOr(iceberg.EqualTo(id, int64(1)), iceberg.EqualTo(s, "b"))), 0},
	} {
		require.Len(t, Rows(t, tbl, table.WithRowFilter(c.filter)), c.rows, "%v", c.filter)
	}
}
