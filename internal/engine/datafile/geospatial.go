package datafile

import (
	"bytes"
	"encoding/base64"
	"fmt"
	"slices"

	"github.com/apache/arrow-go/v18/arrow/ipc"
	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/parquet"
	"compactor/internal/parquet/schema"
)

// GeospatialMetadata returns the footer entries that iceberg-go needs to read geometry and geography columns, which it
// recognizes only by a stored Arrow schema. stored is the Iceberg schema of the file being written, and output is the
// corresponding Parquet schema.
//
// Some readers trust the Arrow schema more than the Parquet schema. The result is therefore nil if the file has no
// geospatial column, or if it has a shredded variant, which the Arrow schema would not describe.
func GeospatialMetadata(tbl *table.Table, stored *iceberg.Schema, output *schema.Schema) ([]parquet.KeyValue, error) {
	isGeospatial := func(e parquet.SchemaElement) bool {
		return e.Logical.Kind == parquet.LogicalGeometry || e.Logical.Kind == parquet.LogicalGeography
	}
	isShredded := func(c schema.Column) bool { return c.Variant() != nil && c.Variant().Output.IsShredded() }
	if !slices.ContainsFunc(output.Elements(), isGeospatial) || slices.ContainsFunc(output.Columns(), isShredded) {
		return nil, nil
	}

	fields := slices.DeleteFunc(stored.Fields(), func(f iceberg.NestedField) bool { return f.Type.Equals(iceberg.UnknownType{}) })
	converted, err := table.SchemaToArrowSchemaWithOptions(iceberg.NewSchema(0, fields...),
		table.ArrowSchemaOptions{IncludeFieldIDs: true, TableProperties: tbl.Properties()})
	var encoded bytes.Buffer
	if err == nil {
		err = ipc.NewWriter(&encoded, ipc.WithSchema(converted)).Close()
	}
	if err != nil {
		return nil, fmt.Errorf("encode the Arrow schema of the table: %w", err)
	}
	return []parquet.KeyValue{{Key: "ARROW:schema", Value: base64.StdEncoding.EncodeToString(encoded.Bytes())}}, nil
}
