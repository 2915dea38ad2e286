package audit

import (
	"context"
	"fmt"
	"math"
	"slices"

	"github.com/apache/iceberg-go"
)

// Checksum is the sum of one 64-bit hash per row. A hash covers all fields of Options.Schema, and does not
// depend on how a file stores them. Moving a value to another row changes the sum. The zero value has no rows.
type Checksum struct {
	// Ordered includes the number of each row in its hash, so that reordering rows changes the sum too.
	Ordered bool

	sum  uint64
	rows int64
}

// String returns the sum in hexadecimal, with the row count.
func (c Checksum) String() string { return fmt.Sprintf("%016x over %d rows", c.sum, c.rows) }

// AddRows adds the rows of the file that are not deleted to sum. Floating-point values are distinguished
// by their bits, and variants are compared regardless of shredding.
func (f *File) AddRows(ctx context.Context, e Entry, sum *Checksum) (err error) {
	defer recoverAsCorrupt(&err)
	hasher, err := f.newChecksumHasher(e, sum)
	if err != nil {
		return err
	}
	return f.scan(ctx, hasher, nil)
}

func (f *File) newChecksumHasher(e Entry, sum *Checksum) (*rowHasher, error) {
	projections, err := project(f.opts.Schema.Fields(), f.root, "", nil)
	if err != nil {
		return nil, err
	}

	h := &rowHasher{file: f, lanes: make([][]uint64, 1), columns: make([][]*columnHasher, len(f.leaves))}
	h.emit = func(first int64) {
		for i, hash := range h.lanes[0] {
			if e.IsDeleted != nil && e.IsDeleted(first+int64(i)) {
				continue
			}
			if sum.Ordered {
				hash ^= mix(uint64(sum.rows))
			}
			sum.sum += mix(hash)
			sum.rows++
		}
	}
	return h, h.addFields(projections, e, false)
}

// Key is a 128-bit hash of the equality key of a row.
type Key [2]uint64

// Keys calls visit with the position and the key of every row. ids are the fields of the key, which must be
// primitive fields of Options.Schema outside lists and maps. As in Iceberg Java, all NaNs are equal. A
// field of a null struct is null.
func (f *File) Keys(ctx context.Context, e Entry, ids []int, visit func(pos int64, key Key)) (err error) {
	defer recoverAsCorrupt(&err)
	var projections []projection
	for _, field := range f.opts.Schema.Fields() {
		all, _ := project([]iceberg.NestedField{field}, f.root, "", nil) // Only the keys must be readable.
		projections = append(projections, slices.DeleteFunc(all, func(p projection) bool { return !slices.Contains(ids, p.field.ID) })...)
	}
	if len(projections) != len(slices.Compact(slices.Sorted(slices.Values(ids)))) {
		return unsupportedf("the key columns %v cannot be read", ids)
	}

	h := &rowHasher{file: f, lanes: make([][]uint64, len(Key{})), columns: make([][]*columnHasher, len(f.leaves))}
	h.emit = func(first int64) {
		for i := range h.lanes[0] {
			visit(first+int64(i), Key{h.lanes[0][i], h.lanes[1][i]})
		}
	}
	if err := h.addFields(projections, e, true); err != nil {
		return err
	}
	return f.scan(ctx, h, nil)
}

// rowHasher computes the hashes of the rows of a row group, one column at a time. The hash of a row is the
// sum of a hash for each of its fields. A nil rowHasher does nothing.
type rowHasher struct {
	file  *File
	lanes [][]uint64 // independent hashes, by row
	emit  func(firstRow int64)

	columns  [][]*columnHasher // by the leaf that they read
	absent   []*columnHasher   // of top-level fields that the file lacks
	variants []*columnHasher

	firstRow int64 // position of the row group in the file
}

func (h *rowHasher) addFields(projections []projection, e Entry, isKey bool) error {
	for lane := range h.lanes {
		for _, p := range projections {
			c, err := newColumnHasher(p, e, lane, isKey)
			switch {
			case err != nil:
				return err
			case p.stored == nil && p.parent == h.file.root:
				h.absent = append(h.absent, c)
			case p.stored == nil: // Any column of the parent tells where that exists.
				h.columns[p.parent.leaf] = append(h.columns[p.parent.leaf], c)
			case p.stored.isLeaf():
				h.columns[p.stored.leaf] = append(h.columns[p.stored.leaf], c)
			default:
				h.variants = append(h.variants, c)
			}
		}
	}
	return nil
}

func (h *rowHasher) needs(leaf *node) bool { return len(h.columns[leaf.leaf]) > 0 }

// maxRowGroupRows keeps the memory for hashes from overflowing an integer.
const maxRowGroupRows = math.MaxInt32

func (h *rowHasher) startRowGroup(g *rowGroup) (release func(), err error) {
	if h == nil {
		return func() {}, nil
	}
	if g.Rows > maxRowGroupRows {
		return nil, unsupportedf("a row group has %d rows", g.Rows)
	}
	if release, err = h.file.opts.ReserveRows.reserve(8 * g.Rows * int64(len(h.lanes))); err != nil {
		return nil, err
	}

	for i := range h.lanes {
		h.lanes[i] = resize(h.lanes[i], int(g.Rows))
		clear(h.lanes[i])
	}
	for _, c := range slices.Concat(slices.Concat(h.columns...), h.absent, h.variants) {
		c.startChunk(h.lanes[c.lane], h.firstRow)
	}
	return release, nil
}

func (h *rowHasher) addPage(leaf *node, p *page) {
	if h == nil {
		return
	}
	for _, c := range h.columns[leaf.leaf] {
		c.addPage(leaf, p)
	}
}

func (h *rowHasher) finishRowGroup(ctx context.Context, g *rowGroup) error {
	if h == nil {
		return nil
	}
	for _, c := range h.absent {
		for range g.Rows {
			c.addNull(0, 0)
		}
	}
	for _, c := range h.variants {
		if err := h.file.hashVariants(ctx, g, c); err != nil {
			return c.stored.annotate(err)
		}
	}

	h.emit(h.firstRow)
	h.firstRow += g.Rows
	return nil
}
