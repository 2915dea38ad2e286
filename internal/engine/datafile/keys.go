package datafile

import (
	"cmp"
	"fmt"
	"slices"
	"sync"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/parquet/rowsort"
	"compactor/internal/parquet/splice"
)

// KeySchema returns a schema with only the key columns of an equality delete file, whose equality field IDs are ids. It
// is used to read the keys from both delete files and data files.
//
// The specification requires that deletes still apply after a key column is dropped. Such a column is taken from the
// newest schema that has it. The error wraps ErrUnsupported if ids is empty, or if an ID is not that of a primitive
// column outside lists and maps. Variant and geospatial columns cannot be keys either.
func KeySchema(tbl *table.Table, ids []int) (*iceberg.Schema, error) {
	if len(ids) == 0 {
		return nil, fmt.Errorf("%w: its manifest entry lists no key columns", ErrUnsupported)
	}
	newestFirst := sync.OnceValue(func() []*iceberg.Schema { // Schemas copies every schema.
		return slices.SortedFunc(slices.Values(tbl.Metadata().Schemas()), func(a, b *iceberg.Schema) int { return cmp.Compare(b.ID, a.ID) })
	})

	current := tbl.Schema()
	fields := current.Fields()
	for _, id := range slices.Sorted(slices.Values(ids)) {
		if name, isLive := current.FindColumnName(id); isLive && !isKey(rowsort.FieldPath(fields, id)) {
			return nil, fmt.Errorf("%w: key column %s is not a primitive column outside lists and maps", ErrUnsupported, name)
		} else if isLive {
			continue
		}

		i := slices.IndexFunc(newestFirst(), func(old *iceberg.Schema) bool { return isKey(rowsort.FieldPath(old.Fields(), id)) })
		if i < 0 {
			return nil, fmt.Errorf("%w: key column %d is in no schema of the table as a primitive column", ErrUnsupported, id)
		}
		fields = restoreField(fields, rowsort.FieldPath(newestFirst()[i].Fields(), id))
	}
	return iceberg.NewSchema(current.ID, selectFields(fields, ids)...), nil
}

// CheckStoresKeys checks that an equality delete file, opened with its [KeySchema], stores every key column. A missing
// column would be read as null or as its default, and would match the wrong rows. A timestamp key must not be stored
// more precisely than the table's type, as with INT96, because readers disagree on such values. The error wraps
// ErrUnsupported.
func CheckStoresKeys(file *splice.File) error {
	for i, c := range file.Schema.Columns() {
		switch origin := file.Origin(i); {
		case origin.Source < 0 || origin.Ancestor != nil:
			return fmt.Errorf("%w: it does not store key column %d", ErrUnsupported, c.ID)
		case origin.Conversion.From < origin.Conversion.To:
			return fmt.Errorf("%w: it stores key column %d as INT96 or in nanoseconds, but the table has %s", ErrUnsupported, c.ID, c.Type)
		}
	}
	return nil
}

// isKey reports whether a field can be a key of equality deletes, which requires a type whose values can be compared.
// path is the result of rowsort.FieldPath: the enclosing structs and then the field, or nil if the field was not found.
func isKey(path []iceberg.NestedField) bool {
	return path != nil && rowsort.IsSortable(path[len(path)-1].Type)
}

// restoreField returns a copy of fields to which a dropped key column has been added again. path comes from an older
// schema, and lists the structs that enclose the column and then the column. Each element of path that fields lacks is
// added. It becomes optional, because newer files lack it, and gets a new name, because the old name may have been
// reused.
func restoreField(fields, path []iceberg.NestedField) []iceberg.NestedField {
	fields = slices.Clone(fields)
	i := slices.IndexFunc(fields, func(f iceberg.NestedField) bool { return f.ID == path[0].ID })
	if i < 0 {
		restored := path[0]
		restored.Name = fmt.Sprintf("%s (dropped field %d)", restored.Name, restored.ID)
		restored.Required = false
		if len(path) > 1 {
			restored.Type = &iceberg.StructType{}
		}
		i = len(fields)
		fields = append(fields, restored)
	}

	if st, ok := fields[i].Type.(*iceberg.StructType); ok && len(path) > 1 {
		fields[i].Type = &iceberg.StructType{FieldList: restoreField(st.FieldList, path[1:])}
	}
	return fields
}
