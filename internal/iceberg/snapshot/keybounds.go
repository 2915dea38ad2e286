package snapshot

import (
	"context"
	"encoding/binary"
	"slices"
	"strings"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/scalar"
)

// keyBounds describes a key column of a file. The zero value overlaps everything.
type keyBounds struct {
	low, high string // ordered like the values; empty if unknown
	noNulls   bool
}

// below reports whether all non-null values of b are less than those of o. The upper bound is treated
// as a prefix, because some writers truncate it without rounding up.
func (b keyBounds) below(o keyBounds) bool {
	return b.high < o.low && !strings.HasPrefix(o.low, b.high)
}

func (b keyBounds) disjoint(o keyBounds) bool {
	return (b.noNulls || o.noNulls) && (b.below(o) || o.below(b))
}

// orderedBound converts a bound of an integer or string column for keyBounds.
func orderedBound(typ iceberg.Type, raw []byte) string {
	switch typ.(type) {
	case iceberg.StringType:
		return string(raw)
	case iceberg.Int32Type, iceberg.Int64Type:
		if n, valid := scalar.DecodeBound(typ, raw).(int64); valid {
			return string(binary.BigEndian.AppendUint64(nil, uint64(n)^1<<63))
		}
	}
	return ""
}

// MayMatchEqualityDeletes returns the files whose key bounds overlap those of one of their equality
// deletes. It reads the manifests of the files and of the deletes.
func MayMatchEqualityDeletes(ctx context.Context, tbl *table.Table, files []File) ([]File, error) {
	entries := EqualityDeletes(files)

	// Only the equality fields that are top-level columns are compared.
	wanted := make(map[int]bool)
	for _, d := range entries {
		for _, id := range d.File.EqualityFieldIDs() {
			wanted[id] = true
		}
	}

	var fields []iceberg.NestedField
	for _, field := range tbl.Schema().Fields() {
		if wanted[field.ID] {
			fields = append(fields, field)
		}
	}

	for _, f := range files {
		entries = append(entries, f.Entry)
	}
	bounds, err := readKeyBounds(ctx, tbl, entries, fields)
	if err != nil {
		return nil, err
	}

	return slices.DeleteFunc(slices.Clone(files), func(f File) bool {
		data := bounds[f.Entry]
		mayMatch := func(d *Entry) bool {
			for i, keys := range bounds[d] {
				if slices.Contains(d.File.EqualityFieldIDs(), fields[i].ID) && keys.disjoint(data[i]) {
					return false
				}
			}
			return true
		}
		return !slices.ContainsFunc(f.Applied.Equality, mayMatch)
	}), nil
}

// readKeyBounds returns the bounds of each entry, in the order of fields.
func readKeyBounds(ctx context.Context, tbl *table.Table, entries []*Entry, fields []iceberg.NestedField) (map[*Entry][]keyBounds, error) {
	bounds := make(map[*Entry][]keyBounds, len(entries))
	for _, e := range entries {
		bounds[e] = make([]keyBounds, len(fields))
	}

	return bounds, ForEachMetrics(ctx, tbl, entries, func(e *Entry, df iceberg.DataFile) {
		columns := bounds[e]
		for i, field := range fields {
			nulls, counted := df.NullValueCounts()[field.ID]
			columns[i] = keyBounds{
				low:     orderedBound(field.Type, df.LowerBoundValues()[field.ID]),
				high:    orderedBound(field.Type, df.UpperBoundValues()[field.ID]),
				noNulls: counted && nulls == 0,
			}
		}
	})
}
