package datafile

import (
	"fmt"
	"maps"
	"slices"

	"github.com/apache/arrow-go/v18/arrow"
	"github.com/apache/arrow-go/v18/parquet/metadata"
	"github.com/apache/arrow-go/v18/parquet/pqarrow"
	"github.com/apache/arrow-go/v18/parquet/schema"
	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/metadatajson"
)

// fileSchema is the schema of a Parquet file, resolved to Iceberg fields.
type fileSchema struct {
	table       map[int]iceberg.NestedField // all fields of the table
	fields      map[int]iceberg.NestedField
	leaves      []int                  // field IDs of the leaf columns, in file order
	storedTypes map[int]arrow.DataType // by field ID
}

func (s fileSchema) has(id int) bool {
	_, found := s.fields[id]
	return found
}

// checkReadable returns ErrUnsupported if a column that is not in converted cannot be promoted to
// the table's type. It returns ErrSpliceOnly if the file has none of the current fields of a struct
// or of the table: iceberg-go projects leaf columns only and fails if it finds none.
func (s fileSchema) checkReadable(tbl *table.Table, converted []timestampColumn) error {
	var spliceOnlyErr error // Any other error takes precedence.
	if !s.hasAnyLeaf(&iceberg.StructType{FieldList: tbl.Schema().Fields()}) {
		spliceOnlyErr = fmt.Errorf("%w: it has none of the table's columns", ErrSpliceOnly)
	}

	for _, id := range slices.Sorted(maps.Keys(s.table)) {
		stored, present := s.fields[id]
		if value, unsupported := s.table[id].InitialDefault.(metadatajson.UnsupportedDefault); unsupported && !present {
			return fmt.Errorf("%w: it predates column %s, whose initial default %s is invalid or unsupported for type %s",
				ErrUnsupported, s.table[id].Name, value.JSON, s.table[id].Type)
		}
		if !present || slices.ContainsFunc(converted, func(c timestampColumn) bool { return s.leaves[c.column] == id }) {
			continue
		}

		want := s.table[id].Type
		if !canPromote(stored.Type, want) {
			return fmt.Errorf("%w: column %s is stored as %s, which cannot be read as the table's %s", ErrUnsupported, s.table[id].Name, stored.Type, want)
		}
		if nested, ok := want.(iceberg.NestedType); ok && !s.hasAnyLeaf(nested) && spliceOnlyErr == nil {
			spliceOnlyErr = fmt.Errorf("%w: it has none of the fields that column %s has now", ErrSpliceOnly, s.table[id].Name)
		}
	}
	return spliceOnlyErr
}

// hasAnyLeaf reports whether the file stores any leaf column of t.
func (s fileSchema) hasAnyLeaf(t iceberg.NestedType) bool {
	return slices.ContainsFunc(t.Fields(), func(f iceberg.NestedField) bool {
		if nested, ok := f.Type.(iceberg.NestedType); ok {
			return s.hasAnyLeaf(nested)
		}
		return s.has(f.ID)
	})
}

// readFileSchema resolves a file's columns to table fields as the general engine does: by field ID
// if every column has one, and otherwise by the table's name mapping.
//
// It returns ErrUnsupported for duplicate field IDs, on which iceberg-go would crash the process.
func readFileSchema(tbl *table.Table, footer *metadata.FileMetaData) (fileSchema, error) {
	root := footer.Schema.Root()
	if err := checkUniqueIDs(root, make(map[int]string)); err != nil {
		return fileSchema{}, err
	}
	mapping := tbl.Metadata().NameMapping()
	if mapping == nil && !hasFieldIDs(root) {
		return fileSchema{}, fmt.Errorf("%w: its columns have no field IDs and the table has no name mapping", ErrUnsupported)
	}

	sc, err := pqarrow.FromParquet(footer.Schema, nil, footer.KeyValueMetadata())
	if err != nil {
		return fileSchema{}, fmt.Errorf("%w: convert file schema to arrow: %w", ErrUnsupported, err)
	}
	resolved, err := table.ArrowSchemaToIcebergWithOptions(sc, table.ArrowToIcebergOptions{
		NameMapping: mapping, TableSchema: tbl.Schema(), TableProperties: tbl.Properties(),
	})
	if err != nil {
		return fileSchema{}, fmt.Errorf("%w: its columns cannot be identified: %w", ErrUnsupported, err)
	}
	fields, err := iceberg.IndexByID(resolved)
	if err != nil {
		return fileSchema{}, fmt.Errorf("%w: its columns cannot be identified: %w", ErrUnsupported, err)
	}

	out := fileSchema{fields: fields, leaves: leafIDs(resolved.Fields(), nil), storedTypes: storedTypesByID(sc.Fields(), resolved.Fields())}
	if len(out.leaves) != footer.Schema.NumColumns() { // Files with variants need no leaf conversion.
		out.leaves = nil
	}
	if out.table, err = iceberg.IndexByID(tbl.Schema()); err != nil {
		return fileSchema{}, fmt.Errorf("index table schema: %w", err)
	}
	return out, nil
}

// storedTypesByID returns the stored type of each leaf column. It omits columns whose leaves differ
// between Parquet and Iceberg, such as variants.
func storedTypesByID(stored []arrow.Field, resolved []iceberg.NestedField) map[int]arrow.DataType {
	out := make(map[int]arrow.DataType)
	if len(stored) != len(resolved) {
		return out
	}

	for i := range stored {
		ids, types := leafIDs(resolved[i:i+1], nil), arrowLeaves(stored[i:i+1], nil)
		if len(ids) != len(types) {
			continue
		}
		for n, id := range ids {
			out[id] = types[n]
		}
	}
	return out
}

// leafIDs appends the field IDs of the leaf columns of fields to dst.
func leafIDs(fields []iceberg.NestedField, dst []int) []int {
	for _, field := range fields {
		if nested, ok := field.Type.(iceberg.NestedType); ok {
			dst = leafIDs(nested.Fields(), dst)
		} else {
			dst = append(dst, field.ID)
		}
	}
	return dst
}

func hasFieldIDs(root *schema.GroupNode) bool {
	for i := range root.NumFields() {
		if root.Field(i).FieldID() < 0 {
			return false
		}
	}
	return true
}

// checkUniqueIDs returns ErrUnsupported if two columns have the same field ID.
func checkUniqueIDs(node schema.Node, seen map[int]string) error {
	if id := int(node.FieldID()); id >= 0 {
		if other, duplicate := seen[id]; duplicate {
			return fmt.Errorf("%w: its columns %s and %s have the same field id %d", ErrUnsupported, other, node.Path(), id)
		}
		seen[id] = node.Path()
	}

	group, ok := node.(*schema.GroupNode)
	if !ok {
		return nil
	}
	for i := range group.NumFields() {
		if err := checkUniqueIDs(group.Field(i), seen); err != nil {
			return err
		}
	}
	return nil
}

// canPromote reports whether the general engine can read values of type stored as type want.
func canPromote(stored, want iceberg.Type) bool {
	switch want.(type) {
	case iceberg.VariantType, iceberg.GeometryType, iceberg.GeographyType, iceberg.UnknownType:
		// iceberg-go recognizes geospatial types only by the Arrow schema in the footer, which other
		// writers omit. It cannot convert them from plain binary.
		return stored.Equals(want)
	case iceberg.UUIDType: // iceberg-go cannot convert fixed[16] to a UUID.
		return stored.Equals(want)
	case iceberg.NestedType:
		return stored.Type() == want.Type()
	}

	if stored.Equals(want) {
		return true
	}
	_, err := iceberg.PromoteType(stored, want)
	return err == nil
}

// arrowLeaves appends the types of the leaf columns of fields to dst.
func arrowLeaves(fields []arrow.Field, dst []arrow.DataType) []arrow.DataType {
	for _, field := range fields {
		// Extension types implement NestedType even if they have no fields, as a UUID does.
		if nested, ok := field.Type.(arrow.NestedType); ok && nested.NumFields() > 0 {
			dst = arrowLeaves(nested.Fields(), dst)
		} else {
			dst = append(dst, field.Type)
		}
	}
	return dst
}
