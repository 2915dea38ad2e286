package audit

import (
	"slices"

	"github.com/apache/iceberg-go"
	"github.com/parquet-go/parquet-go/format"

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
	isMonotonic            bool            // the transform preserves order
}

// compareOrders checks the order that the entry promises for the file, once all row groups are scanned.
func (c *fileCheck) compareOrders() {
	for i, o := range c.orders {
		if o.isMisordered || (i > 0 && compareRows(c.promised, c.orders[i-1].last, o.first) > 0) {
			c.add(Mismatch{Subject: SortOrder, Detail: "sort order", HidesRows: true})
		}
	}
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
			key.isMonotonic = k.Transform.PreservesOrder()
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

// orderScan finds out whether the rows of a row group are sorted, from its pages in any order of the columns.
type orderScan struct {
	promised []keyScan // the keys of the entry
	own      []keyScan // the sorting columns of the row group, unless the keys of the entry imply them
}

// newOrderScan returns the orderScan of a row group. Unless it fails, the caller must call release.
func (c *fileCheck) newOrderScan(f *File, g *rowGroup) (_ *orderScan, release func(), err error) {
	isSameKey := func(a, b orderKey) bool {
		return a.leaf == b.leaf && a.descending == b.descending && a.nullsFirst == b.nullsFirst && b.transform == nil
	}
	own := f.sortingColumns(g)
	if len(own) <= len(c.promised) && slices.EqualFunc(own, c.promised[:len(own)], isSameKey) {
		own = nil
	}
	if len(own)+len(c.promised) == 0 {
		return &orderScan{}, func() {}, nil
	}
	if g.Rows > maxRowGroupRows {
		return nil, nil, unsupportedf("a row group has %d rows", g.Rows)
	}
	if release, err = f.opts.ReserveRows.reserve(g.Rows / 4 * int64(len(own)+len(c.promised))); err != nil {
		return nil, nil, err
	}

	start := func(keys []orderKey) (scans []keyScan) {
		for _, key := range keys {
			scans = append(scans, keyScan{orderKey: key, follows: make([]uint64, g.Rows/64+1), precedes: make([]uint64, g.Rows/64+1)})
		}
		return scans
	}
	return &orderScan{promised: start(c.promised), own: start(own)}, release, nil
}

func (s *orderScan) addPage(leaf *node, p *page) {
	for _, keys := range [][]keyScan{s.promised, s.own} {
		for i := range keys {
			if keys[i].leaf == leaf {
				keys[i].addPage(p)
			}
		}
	}
}

// finishOrderScan records the order of a row group once s has received all of its pages.
func (c *fileCheck) finishOrderScan(group int, s *orderScan) {
	o := rowOrder{isMisordered: isMisordered(s.promised)}
	for _, k := range s.promised {
		o.first, o.last = append(o.first, k.first), append(o.last, k.previous)
	}
	c.orders[group] = o

	if isMisordered(s.own) {
		c.add(Mismatch{Subject: SortOrder, Detail: "sorting columns", HidesRows: true})
	}
}

// isMisordered reports whether a row belongs before the previous row, by the first key in which the two differ.
func isMisordered(keys []keyScan) bool {
	if len(keys) == 0 {
		return false
	}
	for word := range keys[0].follows {
		var decided uint64
		for i := range keys {
			if keys[i].precedes[word]&^decided != 0 {
				return true
			}
			decided |= keys[i].follows[word]
		}
	}
	return false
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

	// Bit n of follows is set if the key puts row n after row n-1, and that of precedes if it puts it before.
	follows, precedes []uint64
	row               int64
	first, previous   keyValue
	// All values from low to high are known to have the same transformed value as previous, unless that is null.
	low, high value
}

type keyValue struct {
	isNull      bool
	value       value
	transformed any
}

func (k *keyScan) addPage(p *page) {
	isNumber := k.leaf.kind == integers || k.leaf.Type.V == format.Double
	present := 0
	for i := 0; i < p.batchLen(); i++ {
		if i > 0 && isNumber && k.transform == nil && p.present == p.batchLen() {
			k.addNumbers(p, i)
			break
		}

		current := keyValue{isNull: len(p.def) > 0 && p.def[i] != k.leaf.def}
		if !current.isNull {
			current.value = p.values.at(k.leaf.kind, p.valueIndex(present))
			present++
		}
		k.add(current)
	}

	// The page is about to be replaced.
	for _, v := range []*value{&k.previous.value, &k.low, &k.high} {
		v.bytes = slices.Clone(v.bytes)
	}
}

// add compares the key of the next row with that of the previous row. It sets the key's transformed value.
func (k *keyScan) add(current keyValue) {
	if k.transform != nil && !current.isNull {
		current.transformed = k.applyTransform(current.value)
	}

	if k.row == 0 {
		k.first = current
		k.first.value.bytes = slices.Clone(current.value.bytes)
	} else if order := k.compare(k.previous, current); order < 0 {
		k.follows[k.row/64] |= 1 << (k.row % 64)
	} else if order > 0 {
		k.precedes[k.row/64] |= 1 << (k.row % 64)
	}
	k.previous = current
	k.row++
}

// applyTransform returns the transformed value of the next row. A transform is slow, so it is not applied to a value
// between two others that have given the same result.
func (k *keyScan) applyTransform(v value) any {
	hasRange := k.row > 0 && !k.previous.isNull
	isBelow := k.leaf.kind.compare(v, k.low) < 0
	if hasRange && !isBelow && k.leaf.kind.compare(v, k.high) <= 0 {
		return k.previous.transformed
	}

	transformed := k.transform(v)
	switch extends := hasRange && k.isMonotonic && scalar.Compare(transformed, k.previous.transformed) == 0; {
	case extends && isBelow:
		k.low = v
	case extends:
		k.high = v
	default:
		k.low, k.high = v, v
	}
	return transformed
}

// addNumbers is the fast path of add for the numbers of a page without nulls, from index from on. The previous row must
// have a number too.
func (k *keyScan) addNumbers(p *page, from int) {
	larger, smaller := k.follows, k.precedes
	if k.descending {
		larger, smaller = smaller, larger
	}

	previous, row := k.previous.value.number, uint64(k.row)
	for i := from; i < p.present; i++ {
		n := p.values.numbers[p.valueIndex(i)]
		larger[row/64] |= uint64(integerOf(n > previous)) << (row % 64)
		smaller[row/64] |= uint64(integerOf(n < previous)) << (row % 64)
		previous = n
		row++
	}
	k.previous.value.number = previous
	k.row = int64(row)
}

func (k *orderKey) compare(a, b keyValue) int {
	order := 0
	switch {
	case a.isNull && b.isNull:
	case a.isNull != b.isNull && a.isNull == k.nullsFirst:
		return -1
	case a.isNull != b.isNull:
		return 1
	case k.leaf.Type.V == format.Float && isNaNKey(a.value.number) && isNaNKey(b.value.number):
		return -1 // Widening changes the bits of a signaling NaN, so either order may be right.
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
