package audit

import (
	"context"
	"math"
	"slices"
	"sync"

	"github.com/apache/iceberg-go"
)

// AddRows adds the rows of the file that are not deleted to sum. Floating-point values are distinguished
// by their bits, and variants are compared regardless of shredding.
func (f *File) AddRows(ctx context.Context, e Entry, sum *Checksum) (err error) {
	defer recoverAsCorrupt(&err)
	return f.addRows(ctx, e, sum, nil)
}

func (f *File) addRows(ctx context.Context, e Entry, sum *Checksum, check *fileCheck) error {
	h, err := f.newRowHasher(e)
	if err != nil {
		return err
	}
	parts := make([]Checksum, len(f.footer.RowGroups))
	h.emit = func(group int, first int64, lanes [][]uint64) error {
		part, err := h.entry.sumRows(first, lanes[0])
		parts[group].Add(part)
		return err
	}
	if err := f.scan(ctx, h, check); err != nil {
		return err
	}

	for _, part := range parts {
		sum.Add(part)
	}
	return nil
}

// newRowHasher returns a rowHasher for a Checksum. The caller must set its emit function.
func (f *File) newRowHasher(e Entry) (*rowHasher, error) {
	projections, err := project(f.opts.Schema.Fields(), f.root, "", nil)
	if err != nil {
		return nil, err
	}
	h := &rowHasher{lanes: make([]*lane, 1)}
	return h, h.addFields(f, projections, e, false)
}

// keysPerBatch is the most keys that Keys passes at once.
const keysPerBatch = 1 << 14

// Key is a 128-bit hash of a row, or of its equality key.
type Key [2]uint64

// Keys calls visit with batches of consecutive keys, and the position of the first. A batch is valid only during
// the call, and calls are concurrent if Options.Pool is set. ids are the fields of the key, which must be
// primitive fields of Options.Schema outside lists and maps. As in Iceberg Java, all NaNs are equal. A
// field of a null struct is null.
func (f *File) Keys(ctx context.Context, e Entry, ids []int, visit func(first int64, keys []Key)) (err error) {
	defer recoverAsCorrupt(&err)
	var projections []projection
	for _, field := range f.opts.Schema.Fields() {
		all, _ := project([]iceberg.NestedField{field}, f.root, "", nil) // Only the keys must be readable.
		projections = append(projections, slices.DeleteFunc(all, func(p projection) bool { return !slices.Contains(ids, p.field.ID) })...)
	}
	if len(projections) != len(slices.Compact(slices.Sorted(slices.Values(ids)))) {
		return unsupportedf("the key columns %v cannot be read", ids)
	}
	return f.visitKeys(ctx, e, projections, true, visit)
}

// Rows is like Keys, but hashes all fields of Options.Schema, and distinguishes values as AddRows does. It includes
// deleted rows.
func (f *File) Rows(ctx context.Context, e Entry, visit func(first int64, rows []Key)) (err error) {
	defer recoverAsCorrupt(&err)
	projections, err := project(f.opts.Schema.Fields(), f.root, "", nil)
	if err != nil {
		return err
	}
	return f.visitKeys(ctx, e, projections, false, visit)
}

func (f *File) visitKeys(ctx context.Context, e Entry, projections []projection, isKey bool, visit func(first int64, keys []Key)) error {
	h := &rowHasher{lanes: make([]*lane, len(Key{})), emit: func(_ int, position int64, lanes [][]uint64) error {
		low, high := lanes[0], lanes[1]
		keys := make([]Key, min(len(low), keysPerBatch))
		for first := 0; first < len(low); first += len(keys) {
			keys = keys[:min(len(keys), len(low)-first)]
			for i := range keys {
				keys[i] = Key{low[first+i], high[first+i]}
			}
			visit(position+int64(first), keys)
		}
		return nil
	}}
	if err := h.addFields(f, projections, e, isKey); err != nil {
		return err
	}
	return f.scan(ctx, h, nil)
}

// rowHasher computes the hashes of the rows of a row group, one column at a time. The hash of a row is the
// sum of a hash for each of its fields. A nil rowHasher does nothing.
type rowHasher struct {
	lanes []*lane // the elements are set by forRowGroup
	// emit receives the hashes of consecutive rows of a row group by lane, and the position of the first in the file.
	emit  func(group int, first int64, lanes [][]uint64) error
	entry *Entry

	columns  [][]*columnHasher // by the leaf that they read
	absent   []*columnHasher   // of fields that the file lacks, whose parents exist in every row
	variants []*columnHasher

	// The remaining fields belong to one row group.

	firstRow, firstNumber int64   // its position, and the number of its first row if there is a Numbering
	window                *window // nil if all rows are hashed at once
	releases              []func()
}

// lane holds one of the independent hashes of a row group's rows.
type lane struct {
	rows  []uint64
	spare []uint64 // memory for columnHasher.hashes, which columns share unless they are hashed in windows
}

// freeLanes lets row groups reuse the memory for hashes.
var freeLanes = sync.Pool{New: func() any { return new(lane) }}

func (h *rowHasher) addFields(f *File, projections []projection, e Entry, isKey bool) error {
	h.entry = &e
	h.columns = make([][]*columnHasher, len(f.leaves))
	for lane := range h.lanes {
		for _, p := range projections {
			c, err := newColumnHasher(p, e, lane, isKey)
			switch {
			case err != nil:
				return err
			case p.stored == nil && p.parent.def == 0:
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

// forRowGroup returns a copy of h with the state for one row group. Unless it fails, the caller must call release.
func (h *rowHasher) forRowGroup(f *File, group int) (_ *rowHasher, release func(), err error) {
	if h == nil {
		return nil, func() {}, nil
	}
	g := &f.footer.RowGroups[group]
	if g.Rows > maxRowGroupRows {
		return nil, nil, unsupportedf("a row group has %d rows", g.Rows)
	}
	rows := f.windowRows(g)
	if release, err = f.opts.ReserveRows.reserve(8 * rows * int64(len(h.lanes))); err != nil {
		return nil, nil, err
	}

	out := &rowHasher{emit: h.emit, entry: h.entry, firstRow: f.firstRows[group], releases: []func(){release}}
	if h.entry.Numbering != nil {
		out.firstNumber = h.entry.numberAt(out.firstRow)
	}
	if rows < g.Rows {
		out.window = &window{rows: int(rows)}
	}
	for range h.lanes {
		l := freeLanes.Get().(*lane)
		l.rows = resize(l.rows, int(rows))
		clear(l.rows)
		out.lanes = append(out.lanes, l)
	}

	start := func(columns []*columnHasher) (started []*columnHasher) {
		for _, c := range columns {
			started = append(started, c.forChunk(out))
		}
		return started
	}
	for _, columns := range h.columns {
		out.columns = append(out.columns, start(columns))
	}
	out.absent = start(h.absent)
	out.variants = start(h.variants)
	return out, out.release, nil
}

func (h *rowHasher) release() {
	const maxRetainedHashes = 2 << 20
	for _, l := range h.lanes {
		if cap(l.rows)+cap(l.spare) <= maxRetainedHashes {
			freeLanes.Put(l)
		}
	}
	for _, release := range slices.Backward(h.releases) {
		release()
	}
}

func (h *rowHasher) addPage(leaf *node, p *page) {
	for _, c := range h.columns[leaf.leaf] {
		c.addPage(leaf, p)
	}
}

// emitRows emits the first n hashes of each lane, which belong to the rows of the row group from first on.
func (h *rowHasher) emitRows(group int, first int64, n int) error {
	lanes := make([][]uint64, len(h.lanes))
	for i, l := range h.lanes {
		lanes[i] = l.rows[:n]
	}
	return h.emit(group, h.firstRow+first, lanes)
}
