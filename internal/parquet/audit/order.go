package audit

import (
	"context"
	"slices"

	"github.com/apache/iceberg-go"

	"compactor/internal/scalar"
)

// SortKey is a field of a sort order.
type SortKey struct {
	FieldID                int
	Transform              iceberg.Transform
	Descending, NullsFirst bool
}

// orderKey is a SortKey that is bound to a column.
type orderKey struct {
	leaf                   *node
	descending, nullsFirst bool
	transform              func(value) any // nil for the identity
}

// checkOrders checks the order that the entry promises for the file, and the footer for each row group.
func (c *fileCheck) checkOrders(ctx context.Context) error {
	f := c.file
	promised := c.bindSortKeys()
	isSorted, err := f.isSorted(ctx, f.footer.RowGroups, promised)
	if err != nil {
		return err
	}
	if !isSorted {
		c.add(Mismatch{Subject: SortOrder, Detail: "sort order", HidesRows: true})
	}

	isSameKey := func(a, b orderKey) bool {
		return a.leaf == b.leaf && a.descending == b.descending && a.nullsFirst == b.nullsFirst && b.transform == nil
	}
	for i := range f.footer.RowGroups {
		keys := f.sortingColumns(&f.footer.RowGroups[i])
		if len(keys) <= len(promised) && slices.EqualFunc(keys, promised[:len(keys)], isSameKey) {
			continue
		}
		if isSorted, err = f.isSorted(ctx, f.footer.RowGroups[i:i+1], keys); err != nil {
			return err
		}
		if !isSorted {
			c.add(Mismatch{Subject: SortOrder, Detail: "sorting columns", HidesRows: true})
		}
	}
	return nil
}

// bindSortKeys returns the leading keys of the entry whose values can be compared.
func (c *fileCheck) bindSortKeys() (keys []orderKey) {
	for _, k := range c.entry.SortKeys {
		i := slices.IndexFunc(c.columns, func(column columnCheck) bool { return column.field.Type != nil && column.field.ID == k.FieldID })
		if i < 0 || c.file.leaves[i].rep > 0 {
			break
		}

		leaf := c.file.leaves[i]
		t := c.columns[i].field.Type
		key := orderKey{leaf: leaf, descending: k.Descending, nullsFirst: k.NullsFirst}
		if _, identity := k.Transform.(iceberg.IdentityTransform); !identity {
			key.transform = func(v value) any { return applyTransform(k.Transform, t, leaf.normalize(v, t)) }
		}
		keys = append(keys, key)
	}
	return keys
}

// sortingColumns returns the leading keys of a row group whose order Parquet defines.
func (f *File) sortingColumns(g *rowGroup) (keys []orderKey) {
	for _, s := range g.Sorting {
		if s.ColumnIdx < 0 || int(s.ColumnIdx) >= len(f.leaves) {
			break
		}
		leaf := f.leaves[s.ColumnIdx]
		if leaf.rep > 0 || leaf.kind == floats || !leaf.hasKindOrder() {
			break
		}
		keys = append(keys, orderKey{leaf: leaf, descending: s.Descending, nullsFirst: s.NullsFirst})
	}
	return keys
}

// isSorted reports whether the rows of consecutive row groups are in order. It reads one key at a time, and
// compares a row with the previous one only if all earlier keys were equal.
func (f *File) isSorted(ctx context.Context, groups []rowGroup, keys []orderKey) (bool, error) {
	if len(keys) == 0 {
		return true, nil
	}

	var rows int64
	for _, g := range groups {
		rows += g.Rows
	}
	release, err := f.opts.ReserveRows.reserve(rows / 8)
	if err != nil {
		return false, err
	}
	defer release()

	decided := make([]byte, rows/8+1) // bit n is set once row n is known to follow row n-1
	decided[0] = 1
	for _, key := range keys {
		k := keyScan{orderKey: key, decided: decided}
		for i := range groups {
			if err := f.forEachPage(ctx, &groups[i], key.leaf, k.addPage); err != nil {
				return false, err
			}
		}
		if k.isMisordered {
			return false, nil
		}
	}
	return true, nil
}

// keyScan compares consecutive values of one key.
type keyScan struct {
	orderKey

	decided      []byte
	row          int64
	previous     keyValue
	isMisordered bool
}

type keyValue struct {
	isNull      bool
	value       value
	transformed any
}

func (k *keyScan) addPage(p *page) {
	present := 0
	for i := range p.entries() {
		current := keyValue{isNull: len(p.def) > 0 && p.def[i] != k.leaf.def}
		if !current.isNull {
			current.value = p.values.at(k.leaf.kind, p.valueIndex(present))
			present++
			if k.transform != nil {
				current.transformed = k.transform(current.value)
			}
		}

		if bit := byte(1) << (k.row % 8); k.decided[k.row/8]&bit == 0 {
			if order := k.compare(k.previous, current); order != 0 {
				k.decided[k.row/8] |= bit
				k.isMisordered = k.isMisordered || order > 0
			}
		}
		k.previous = current
		k.row++
	}

	k.previous.value.bytes = slices.Clone(k.previous.value.bytes) // The page is about to be replaced.
}

func (k *keyScan) compare(a, b keyValue) int {
	order := 0
	switch {
	case a.isNull && b.isNull:
	case a.isNull != b.isNull && a.isNull == k.nullsFirst:
		return -1
	case a.isNull != b.isNull:
		return 1
	case k.transform != nil:
		order = scalar.Compare(a.transformed, b.transformed)
	default:
		order = k.leaf.kind.compare(a.value, b.value)
	}

	if k.descending {
		return -order
	}
	return order
}
