package snapshot

import (
	"testing"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/iceberg/partition"
)

var idStringSchema = iceberg.NewSchema(0,
	iceberg.NestedField{ID: 1, Name: "id", Type: iceberg.PrimitiveTypes.Int64},
	iceberg.NestedField{ID: 2, Name: "s", Type: iceberg.PrimitiveTypes.String},
)

// newTestTable returns a table without storage, for synthetic entries.
func newTestTable(t *testing.T, spec iceberg.PartitionSpec, props iceberg.Properties) *table.Table {
	t.Helper()
	meta, err := table.NewMetadata(idStringSchema, &spec, table.UnsortedSortOrder, "file:///nowhere", props)
	require.NoError(t, err)
	return table.New(table.Identifier{"db", "t"}, meta, "", nil, nil)
}

func dataEntry(t *testing.T, tbl *table.Table, name string, size, seq int64) *Entry {
	t.Helper()
	spec := tbl.Spec()
	values := map[int]any{}
	for _, f := range spec.Fields() {
		values[f.FieldID] = "x"
	}

	b, err := iceberg.NewDataFileBuilder(spec, iceberg.EntryContentData, name, iceberg.ParquetFile, values, nil, nil, 1000, size)
	require.NoError(t, err)
	return &Entry{File: b.Build(), Sequence: seq, PartitionKey: partition.Key(spec, values)}
}
