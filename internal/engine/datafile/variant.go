package datafile

import (
	"fmt"
	"slices"

	"github.com/apache/arrow-go/v18/parquet/metadata"
	"github.com/apache/arrow-go/v18/parquet/schema"
	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/parquet"
)

// unannotatedVariants returns the field IDs of the groups below parent that hold a variant column
// but lack Parquet's VARIANT annotation. Trino and Iceberg 1.9 write such groups. Iceberg Java
// recognizes them by the table's schema, whereas iceberg-go takes them for structs.
func unannotatedVariants(schemas []*iceberg.Schema, parent *schema.GroupNode) []int32 {
	var ids []int32
	for i := range parent.NumFields() {
		group, isGroup := parent.Field(i).(*schema.GroupNode)
		if !isGroup || group.LogicalType().Equals(schema.VariantLogicalType{}) {
			continue
		}

		// Older schemas count too: a file keeps a column that the table has dropped.
		isVariant := slices.ContainsFunc(schemas, func(s *iceberg.Schema) bool {
			typ, found := s.FindTypeByID(int(group.FieldID()))
			return found && typ.Equals(iceberg.VariantType{})
		})
		if isVariant {
			ids = append(ids, group.FieldID())
		} else {
			ids = append(ids, unannotatedVariants(schemas, group)...)
		}
	}
	return ids
}

// annotateVariants marks the groups with the given field IDs as variants.
func annotateVariants(footer *parquet.FileMetaData, ids []int32) {
	for i := range footer.Schema {
		if e := &footer.Schema[i]; e.NumChildren > 0 && e.FieldID != nil && slices.Contains(ids, *e.FieldID) {
			e.Logical = parquet.LogicalType{Kind: parquet.LogicalVariant}
		}
	}
}

// withAnnotatedVariants returns the footer that iceberg-go will see when it reads the file, and the
// field IDs of the variants that needed an annotation.
func withAnnotatedVariants(tbl *table.Table, footer *metadata.FileMetaData) (*metadata.FileMetaData, []int32, error) {
	if tbl.Metadata().Version() < 3 { // No variants, and Schemas copies every schema.
		return footer, nil, nil
	}
	ids := unannotatedVariants(tbl.Metadata().Schemas(), footer.Schema.Root())
	if len(ids) == 0 {
		return footer, nil, nil
	}

	editable, err := editableFooter(footer)
	if err != nil {
		return nil, nil, err
	}
	annotateVariants(editable, ids)
	annotated, err := metadata.NewFileMetaData(editable.Append(nil), nil)
	if err != nil {
		return nil, nil, fmt.Errorf("%w: annotate variant columns: %w", ErrUnreadable, err)
	}
	return annotated, ids, nil
}
