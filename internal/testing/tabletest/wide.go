package tabletest

import (
	"encoding/json"
	"fmt"
	"testing"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"
)

// The number of schemas that SetWideSchemas adds, and of the columns in each.
const (
	WideSchemas = 20
	WideColumns = 500
)

// SetWideSchemas replaces the schemas in decoded table metadata with many equal ones.
func SetWideSchemas(meta map[string]any) {
	fields, schemas := make([]iceberg.NestedField, WideColumns), make([]*iceberg.Schema, WideSchemas)
	for i := range fields {
		fields[i] = iceberg.NestedField{ID: i + 1, Name: fmt.Sprint("c", i), Type: iceberg.PrimitiveTypes.Int64}
	}
	for i := range schemas {
		schemas[i] = iceberg.NewSchema(i, fields...)
	}
	meta["schemas"], meta["last-column-id"] = schemas, WideColumns
}

// WideMetadata returns the metadata file of an empty table after SetWideSchemas.
func WideMetadata(tb testing.TB) []byte {
	tb.Helper()
	empty, err := table.NewMetadata(Schema(), iceberg.UnpartitionedSpec, table.UnsortedSortOrder, "s3://b/t", nil)
	require.NoError(tb, err)
	document, err := json.Marshal(empty)
	require.NoError(tb, err)

	var meta map[string]any
	require.NoError(tb, json.Unmarshal(document, &meta))
	SetWideSchemas(meta)
	document, err = json.Marshal(meta)
	require.NoError(tb, err)
	return document
}
