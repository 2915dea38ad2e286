package datafile

import (
	"fmt"
	"slices"
	"strconv"

	"github.com/apache/arrow-go/v18/parquet"
	"github.com/apache/arrow-go/v18/parquet/metadata"
	"github.com/apache/arrow-go/v18/parquet/schema"
	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/property"
)

// hasStructs reports whether a schema has a struct column. The bounds of its fields can only be
// taken from a file's footer.
func hasStructs(sc *iceberg.Schema) bool {
	return slices.ContainsFunc(sc.Fields(), func(field iceberg.NestedField) bool {
		_, isStruct := field.Type.(*iceberg.StructType)
		return isStruct
	})
}

// addStructBounds adds the bounds of struct fields to lower and upper. Like Iceberg Java, it skips
// fields inside lists and maps. tbl is the result of WriterTables.Get.
//
// iceberg-go (v0.7.0) computes bounds for top-level columns only, so it is given a view of the
// footer in which every column is at the top level. Struct fields thereby get the same encoding and
// truncation as other columns.
func addStructBounds(tbl *table.Table, df iceberg.DataFile, footer *metadata.FileMetaData, lower, upper map[int][]byte) error {
	flat, err := flattenFooter(footer)
	if err != nil {
		return err
	}

	// Some leaves, such as the parts of a variant, have no field ID. The view uses position + 1.
	tableSchema, props := tbl.Schema(), tbl.Properties()
	modes := iceberg.Properties{table.DefaultWriteMetricsModeKey: "none"}
	fields := make([]iceberg.NestedField, footer.Schema.NumColumns())
	tableIDs := map[int]int{}
	for i := range fields {
		fields[i] = iceberg.NestedField{ID: i + 1, Name: flat.Schema.Column(i).Name(), Type: iceberg.PrimitiveTypes.Binary}

		leaf := footer.Schema.Column(i)
		id := int(leaf.SchemaNode().FieldID())
		fieldType, _ := tableSchema.FindTypeByID(id)
		_, isPrimitive := fieldType.(iceberg.PrimitiveType)
		inStruct := len(leaf.ColumnPath()) > 1 && leaf.MaxRepetitionLevel() == 0
		if isPrimitive && inStruct {
			fields[i].Type, tableIDs[i+1] = fieldType, id
			modes[property.MetricsColumnPrefix+fields[i].Name] = props.Get(property.MetricsColumnPrefix+leaf.Path(), property.DefaultMetricsMode(props))
		}
	}

	view, err := table.DataFileFromMetadata(table.DataFileArgs{
		Schema: iceberg.NewSchema(0, fields...), Spec: *iceberg.UnpartitionedSpec, Format: iceberg.ParquetFile, Metadata: flat,
		FilePath: df.FilePath(), FileSize: df.FileSizeBytes(), Content: iceberg.EntryContentData,
		Properties: modes, FormatVersion: tbl.Metadata().Version(),
	})
	if err != nil {
		return fmt.Errorf("compute bounds of struct fields: %w", err)
	}

	for id, bound := range view.LowerBoundValues() {
		lower[tableIDs[id]] = bound
	}
	for id, bound := range view.UpperBoundValues() {
		upper[tableIDs[id]] = bound
	}

	return nil
}

// flattenFooter returns a shallow copy of a footer whose schema has every leaf at the top level.
func flattenFooter(footer *metadata.FileMetaData) (*metadata.FileMetaData, error) {
	nodes := make(schema.FieldList, footer.Schema.NumColumns())
	for i := range nodes {
		leaf := footer.Schema.Column(i)
		node, err := schema.NewPrimitiveNodeLogical("c"+strconv.Itoa(i), parquet.Repetitions.Optional,
			leaf.LogicalType(), leaf.PhysicalType(), leaf.TypeLength(), int32(i+1))
		if err != nil {
			return nil, fmt.Errorf("flatten column %s: %w", leaf.Path(), err)
		}
		node.ColumnOrder = leaf.ColumnOrder() // It determines which statistics fields are read.
		nodes[i] = node
	}

	root, err := schema.NewGroupNode("flat", parquet.Repetitions.Required, nodes, -1)
	if err != nil {
		return nil, fmt.Errorf("flatten schema: %w", err)
	}

	flat := *footer
	flat.Schema = schema.NewSchema(root)

	return &flat, nil
}
