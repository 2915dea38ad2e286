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

// KeySchema returns a schema with only the key columns of equality deletes. The specification requires
// that dropped columns still apply, so each of those has the last type that it had. The error wraps
// ErrUnsupported unless ids are valid keys.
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

// CheckStoresKeys returns ErrUnsupported unless an equality delete file stores all of the columns that it
// was opened for, in a type on whose values readers agree.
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

// isKey reports whether the result of rowsort.FieldPath leads to a field whose values can be compared.
func isKey(path []iceberg.NestedField) bool {
	return path != nil && rowsort.IsSortable(path[len(path)-1].Type)
}

// restoreField returns fields with the missing parts of a path from an older schema. Those parts are
// optional, because newer files lack them, and renamed, because their names may have been reused.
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
