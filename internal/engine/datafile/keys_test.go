package datafile

import (
	"testing"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/testing/localtable"
)

func TestKeySchema_RestoresDroppedColumn(t *testing.T) {
	e := localtable.New(t, iceberg.NewSchema(0,
		iceberg.NestedField{ID: 1, Name: "id", Type: iceberg.Int32Type{}, Required: true},
		iceberg.NestedField{ID: 2, Name: "tags", Type: &iceberg.ListType{ElementID: 3, Element: iceberg.StringType{}}},
	), *iceberg.UnpartitionedSpec, nil)
	id := []string{"id"}
	e.UpdateSchema(func(u *table.UpdateSchema) {
		u.UpdateColumn(id, table.ColumnUpdate{FieldType: iceberg.Optional[iceberg.Type]{Val: iceberg.Int64Type{}, Valid: true}})
	})
	e.UpdateSchema(func(u *table.UpdateSchema) { u.DeleteColumn(id) })
	e.UpdateSchema(func(u *table.UpdateSchema) { u.AddColumn(id, iceberg.StringType{}, "", false, nil) })

	keys, err := KeySchema(e.Load(), []int{1, 4})
	require.NoError(t, err)
	require.Equal(t, 2, keys.NumFields())
	dropped, _ := keys.FindFieldByID(1)
	assert.Equal(t, iceberg.Int64Type{}, dropped.Type, "the last type")
	assert.False(t, dropped.Required, "newer files lack it")
	assert.NotEqual(t, "id", dropped.Name, "the name was reused")

	for name, ids := range map[string][]int{"none": nil, "list": {2}, "list element": {3}, "unknown": {4, 9}} {
		_, err := KeySchema(e.Load(), ids)
		assert.ErrorIs(t, err, ErrUnsupported, name)
	}
}
