package datafile

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/apache/arrow-go/v18/arrow"
	"github.com/apache/arrow-go/v18/arrow/array"
	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/snapshot"
)

// KeyColumn holds a batch of an equality key: the structs that contain the key, outermost first, and
// then its values in the table's type. A value is undefined if one of the structs is null.
type KeyColumn []arrow.Array

// Values returns the innermost array.
func (k KeyColumn) Values() arrow.Array { return k[len(k)-1] }

// keyLayout describes how to read the equality keys of a data or delete file.
type keyLayout struct {
	schema      *iceberg.Schema // result of schemaWithKeys
	conversions conversions
	// anchors maps each key that the file lacks to a field that it stores. iceberg-go needs a stored
	// column to count the rows that it fills in, and to tell whether a struct is null.
	anchors map[int]int
}

// ReadKeys calls visit for each batch of a data or equality delete file, with a column for each of the
// field IDs. The keys may be nested in structs, or dropped from the schema. A key that the file lacks is
// its identity partition value, its initial default or null ("Column Projection" in the specification).
//
// No deletes are applied. o.Footers must come from inspecting the data files and their deletes.
func ReadKeys(ctx context.Context, src Source, f snapshot.File, ids []int, o ReadOptions, visit func([]KeyColumn)) error { //nolint:revive // Read's parameters, the keys and a callback.
	path := f.Data.FilePath()
	info := o.Footers[path]
	if info == nil || info.keys == nil {
		return fmt.Errorf("read equality keys of %s: the file was not inspected", path)
	}
	layout := info.keys
	o.IgnoreDeletes, o.Footers = true, Footers{path: {FileMemory: info.FileMemory, conversions: layout.conversions}}

	fields := layout.schema.Fields()
	names := make([][]string, len(ids))
	for i, id := range ids {
		names[i] = fieldNames(pathTo(fields, id))
		o.Fields = append(o.Fields, strings.Join(names[i], "."))
		if anchor, missing := layout.anchors[id]; missing {
			o.Fields = append(o.Fields, strings.Join(fieldNames(pathTo(fields, anchor)), "."))
		}
	}

	src.Table = withSchema(src.Table, layout.schema)
	_, batches, err := Read(ctx, src, []snapshot.File{f}, o)
	if err != nil {
		return err
	}
	keys := make([]KeyColumn, len(ids))
	for rec, err := range batches {
		if err != nil {
			return err
		}
		for i, id := range ids {
			if keys[i] = findKeyColumn(rec, names[i]); keys[i] == nil {
				return fmt.Errorf("%w: equality key column %d cannot be selected from %s", ErrUnsupported, id, path)
			}
		}
		visit(keys)
	}
	return nil
}

// findKeyColumn returns the column at a path of names, or nil. It does not rely on positions, which
// depend on the other columns that were selected.
func findKeyColumn(rec arrow.RecordBatch, names []string) (key KeyColumn) {
	var values arrow.Array = array.RecordToStructArray(rec)
	for _, name := range names {
		parent, isStruct := values.(*array.Struct)
		if !isStruct {
			return nil
		}
		i, found := parent.DataType().(*arrow.StructType).FieldIdx(name) //nolint:forcetypeassert // guaranteed by the array's type
		if !found {
			return nil
		}
		values = parent.Field(i)
		key = append(key, values)
	}
	return key
}

func fieldNames(fields []iceberg.NestedField) (names []string) {
	for _, f := range fields {
		names = append(names, f.Name)
	}
	return names
}

// pathTo returns the structs that contain a field, followed by the field. It returns nil if there is
// no such field outside lists and maps.
func pathTo(fields []iceberg.NestedField, id int) []iceberg.NestedField {
	for _, f := range fields {
		if f.ID == id {
			return []iceberg.NestedField{f}
		}
		if st, ok := f.Type.(*iceberg.StructType); ok {
			if rest := pathTo(st.FieldList, id); rest != nil {
				return append([]iceberg.NestedField{f}, rest...)
			}
		}
	}
	return nil
}

// isKey reports whether the result of pathTo leads to a field whose values can be compared.
func isKey(path []iceberg.NestedField) bool {
	if path == nil {
		return false
	}
	switch path[len(path)-1].Type.(type) {
	case iceberg.NestedType, iceberg.VariantType, iceberg.GeometryType, iceberg.GeographyType, iceberg.UnknownType:
		return false
	default:
		return true
	}
}

// schemaWithKeys returns the table's schema with the key columns of deletes that were dropped from it.
// The specification requires that they still apply. Each gets the last type that it had.
func schemaWithKeys(tbl *table.Table, deletes []*snapshot.Entry) *iceberg.Schema {
	ids := make(map[int]bool)
	for _, d := range deletes {
		for _, id := range d.File.EqualityFieldIDs() {
			ids[id] = true
		}
	}
	newestFirst := sync.OnceValue(func() []*iceberg.Schema { // Schemas copies every schema.
		return slices.SortedFunc(slices.Values(tbl.Metadata().Schemas()), func(a, b *iceberg.Schema) int { return cmp.Compare(b.ID, a.ID) })
	})

	current := tbl.Schema()
	fields := current.Fields()
	for _, id := range slices.Sorted(maps.Keys(ids)) {
		if pathTo(fields, id) != nil {
			continue
		}
		for _, old := range newestFirst() {
			if path := pathTo(old.Fields(), id); isKey(path) {
				fields = restoreField(fields, path)
				break
			}
		}
	}
	return iceberg.NewSchema(current.ID, fields...)
}

// restoreField returns fields with the missing parts of a path from an older schema. Those parts are
// optional, because newer files lack them, and renamed, because their names may have been reused.
func restoreField(fields, path []iceberg.NestedField) []iceberg.NestedField {
	fields = slices.Clone(fields)
	i := slices.IndexFunc(fields, func(f iceberg.NestedField) bool { return f.ID == path[0].ID })
	if i < 0 {
		restored := path[0]
		restored.Name, restored.Required = fmt.Sprintf("%s (dropped field %d)", restored.Name, restored.ID), false
		if len(path) > 1 {
			restored.Type = &iceberg.StructType{}
		}
		i, fields = len(fields), append(fields, restored)
	}

	if st, ok := fields[i].Type.(*iceberg.StructType); ok && len(path) > 1 {
		fields[i].Type = &iceberg.StructType{FieldList: restoreField(st.FieldList, path[1:])}
	}
	return fields
}

// withSchema returns a view of tbl with another current schema.
func withSchema(tbl *table.Table, sc *iceberg.Schema) *table.Table {
	return table.New(tbl.Identifier(), schemaView{tbl.Metadata(), sc}, tbl.MetadataLocation(), tbl.FS, nil)
}

type schemaView struct {
	table.Metadata

	schema *iceberg.Schema
}

func (v schemaView) CurrentSchema() *iceberg.Schema { return v.schema }
