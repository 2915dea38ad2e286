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
	promised := c.bindSortKeys()
	isSameKey := func(a, b orderKey) bool {
		return a.leaf == b.leaf && a.descending == b.descending && a.nullsFirst == b.nullsFirst && b.transform == nil
	}

	orders := make([]rowOrder, len(c.file.footer.RowGroups))
	err := c.file.forEachRowGroup(ctx, func(ctx context.Context, f *File, i int) (err error) {
		g := &f.footer.RowGroups[i]
		if orders[i], err = f.scanOrder(ctx, g, promised); err != nil {
			return err
		}

		keys := f.sortingColumns(g)
		if len(keys) <= len(promised) && slices.EqualFunc(keys, promised[:len(keys)], isSameKey) {
			return nil
		}
		own, err := f.scanOrder(ctx, g, keys)
		if own.isMisordered {
			c.add(Mismatch{Subject: SortOrder, Detail: "sorting columns", HidesRows: true})
		}
		return err
	})
	if err != nil {
		return err
	}

	for i, o := range orders {
		if o.isMisordered || (i > 0 && compareRows(promised, orders[i-1].last, o.first) > 0) {
			c.add(Mismatch{Subject: SortOrder, Detail: "sort order", HidesRows: true})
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

// rowOrder describes the order of a row group's rows.
type rowOrder struct {
	isMisordered bool
	first, last  []keyValue // the keys of those rows
}

// scanOrder reads one key at a time, and compares a row with the previous one only if all earlier keys were equal.
func (f *File) scanOrder(ctx context.Context, g *rowGroup, keys []orderKey) (o rowOrder, err error) {
	if len(keys) == 0 {
		return o, nil
	}
	release, err := f.opts.ReserveRows.reserve(g.Rows / 8)
	if err != nil {
		return o, err
	}
	defer release()

	decided := make([]byte, g.Rows/8+1) // bit n is set once row n is known to follow row n-1
	decided[0] = 1
	for _, key := range keys {
		k := keyScan{orderKey: key, decided: decided}
		if err := f.forEachPage(ctx, g, key.leaf, k.addPage); err != nil {
			return o, err
		}
		o.isMisordered = o.isMisordered || k.isMisordered
		o.first, o.last = append(o.first, k.first), append(o.last, k.previous)
	}
	return o, nil
}

func compareRows(keys []orderKey, a, b []keyValue) int {
	for i, key := range keys {
		if order := key.compare(a[i], b[i]); order != 0 {
			return order
		}
	}
	return 0
}

// keyScan compares consecutive values of one key.
type keyScan struct {
	orderKey

	decided         []byte
	row             int64
	first, previous keyValue
	isMisordered    bool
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
		if k.row == 0 {
			k.first = current
			k.first.value.bytes = slices.Clone(current.value.bytes)
		}
		k.previous = current
		k.row++
	}

	k.previous.value.bytes = slices.Clone(k.previous.value.bytes) // The page is about to be replaced.
}

func (k *orderKey) compare(a, b keyValue) int {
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
