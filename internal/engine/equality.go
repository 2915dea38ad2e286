package engine

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"

	"compactor/internal/engine/datafile"
	"compactor/internal/iceberg/deletefile"
	"compactor/internal/iceberg/snapshot"
	"compactor/internal/outcome"
	"compactor/internal/parallel"
	"compactor/internal/planner"
)

// equalityKeySet holds the keys of equality deletes that share their columns and their scope, each with the
// highest sequence number it was deleted at.
type equalityKeySet struct {
	ids         []int // sorted field IDs
	maxSequence map[rowHash]int64
	newest      int64 // highest sequence number
	// nullLevels has an element per column. Bit n is set if a key is null at nesting level n.
	nullLevels []uint64
}

// equalityCounter finds the rows that equality deletes remove from a group. The engines drop exactly these rows.
//
// Two more matchers exist on purpose, because a wrong match loses rows and no count would reveal it:
// equalityChecker repeats the work in every Check, and Verify has iceberg-go apply the deletes (see
// trustedDeletes). They must not share its matching code.
type equalityCounter struct {
	deleteCounter
	budget planner.Budget
	mu     sync.Mutex
	sets   map[string][]*equalityKeySet // by scope: a partition, or the whole table
	// Keys that do not fit in memory are partitioned by hash and processed in several passes.
	pass, passes uint64
}

// keyReadConcurrency is the number of files read concurrently. The budget covers that many batches.
const keyReadConcurrency = 4

// findDeletedRows returns the rows of g that any delete removes, by data file.
func (c deleteCounter) findDeletedRows(ctx context.Context, g planner.Group, budget planner.Budget) (map[string]*deletefile.Bitmap, error) {
	deletes := snapshot.EqualityDeletes(g.Files)
	deleted, err := readDeletedRows(ctx, c.storage, g.Files, deletefile.ReadPositions)
	if err != nil {
		return nil, err
	}

	e := equalityCounter{deleteCounter: c, budget: budget}
	e.passes = uint64(1 + planner.KeyMemory(deletes)/2/max(1, budget.KeyBytes)) // A key set needs under half of iceberg-go's memory.
	for ; e.pass < e.passes; e.pass++ {
		e.sets = make(map[string][]*equalityKeySet)
		err := parallel.ForEach(ctx, keyReadConcurrency, deletes, func(ctx context.Context, _ int, d *snapshot.Entry) error { return e.load(ctx, d) })
		if err != nil {
			return nil, err
		}
		err = parallel.ForEach(ctx, keyReadConcurrency, g.Files, func(ctx context.Context, _ int, f snapshot.File) error {
			return e.markDeleted(ctx, f, deleted[f.Data.FilePath()])
		})
		if err != nil {
			return nil, err
		}
	}
	return deleted, nil
}

// findDroppedRows sets res.dropped for a group that has equality deletes, unless it is set already.
func (r *Rewriter) findDroppedRows(ctx context.Context, src datafile.Source, res *Result) error {
	if res.dropped != nil || !hasEqualityDeletes(res.Group) {
		return nil
	}

	storage, err := src.Open(ctx)
	if err != nil {
		return err
	}
	if res.footers == nil { // Another process rewrote the group.
		if res.footers, err = datafile.InspectAll(ctx, src, res.Group.Files, r.reserveInspectionMemory); err != nil {
			return err
		}
	}

	return r.withReservedMemory(ctx, planner.Estimate(src.Table, res.Group, res.footers.Memory(src.Table)), func(budget planner.Budget) (err error) {
		res.dropped, err = deleteCounter{src: src, storage: storage, footers: res.footers}.findDeletedRows(ctx, res.Group, budget)
		return err
	})
}

// inspectForSplice reads the footers and finds the dropped rows of a group that Check will read again.
// It returns an UnsupportedError if the group needs the general engine.
func (r *Rewriter) inspectForSplice(ctx context.Context, src datafile.Source, res *Result) (err error) {
	if res.footers, err = r.inspectDecodable(ctx, src, res.Group.Files); err != nil {
		return err
	}
	return r.findDroppedRows(ctx, src, res)
}

// load reads the keys of a delete file.
func (e *equalityCounter) load(ctx context.Context, d *snapshot.Entry) error {
	scope := d.Scope()
	if spec := e.src.Table.Metadata().PartitionSpecByID(d.Spec()); spec != nil && spec.IsUnpartitioned() {
		scope = ""
	}

	set := e.keySetFor(scope, slices.Compact(slices.Sorted(slices.Values(d.File.EqualityFieldIDs()))))
	err := e.readKeys(ctx, snapshot.File{Data: d.File}, set.ids, e.budget, func(columns []datafile.KeyColumn) {
		e.mu.Lock()
		defer e.mu.Unlock()
		set.newest = max(set.newest, d.Sequence)
		keys := newKeyHasher(columns)
		for row := range keys.rows {
			if key := keys.at(row); e.inPass(key) {
				set.maxSequence[key] = max(set.maxSequence[key], d.Sequence)
				for i, column := range columns {
					set.nullLevels[i] |= nullLevel(column, row)
				}
			}
		}
	})
	if err != nil {
		return fmt.Errorf("read equality deletes %s: %w", d.Path(), err)
	}
	return nil
}

// readKeys calls visit for each batch of the columns of f that have the given field IDs.
func (c deleteCounter) readKeys(ctx context.Context, f snapshot.File, ids []int, budget planner.Budget, visit func([]datafile.KeyColumn)) error {
	o := datafile.ReadOptions{Footers: c.footers, BatchBytes: budget.BatchBytes, BatchRows: scanBatchRows}
	return datafile.ReadKeys(ctx, c.src, f, ids, o, visit)
}

// nullLevel returns a mask for the outermost level at which a nested key is null, or 0 if there is none.
func nullLevel(column datafile.KeyColumn, row int) uint64 {
	for level, values := range column {
		if len(column) > 1 && values.IsNull(row) {
			return 1 << min(level, 63)
		}
	}
	return 0
}

// checkNulls returns ErrUnsupported if a row may match only because a null struct counts as a null key.
// The specification says that it does, but Iceberg Java keeps such a row.
func (s *equalityKeySet) checkNulls(columns []datafile.KeyColumn, row int) error {
	for i, column := range columns {
		if level := nullLevel(column, row); level != 0 && level != s.nullLevels[i] {
			return fmt.Errorf("%w: readers disagree on whether equality deletes on column %d match its rows, because a null struct "+
				"is compared with a null field; rewrite the file with the engine that reads the table", datafile.ErrUnsupported, s.ids[i])
		}
	}
	return nil
}

// inPass reports whether the current pass handles key.
func (e *equalityCounter) inPass(key rowHash) bool { return key.low%e.passes == e.pass }

// keySetFor returns the key set for a scope and its equality columns, creating it if necessary.
func (e *equalityCounter) keySetFor(scope string, ids []int) *equalityKeySet {
	e.mu.Lock()
	defer e.mu.Unlock()
	for _, s := range e.sets[scope] {
		if slices.Equal(s.ids, ids) {
			return s
		}
	}

	s := &equalityKeySet{ids: ids, maxSequence: make(map[rowHash]int64), nullLevels: make([]uint64, len(ids))}
	e.sets[scope] = append(e.sets[scope], s)
	return s
}

// markDeleted reads the key of every row of f, and adds the rows matched by a later delete to deleted.
func (e *equalityCounter) markDeleted(ctx context.Context, f snapshot.File, deleted *deletefile.Bitmap) error {
	for _, set := range slices.Concat(e.sets[""], e.sets[f.Entry.Scope()]) {
		if set.newest <= f.SequenceNumber {
			continue
		}

		var pos int64
		var ambiguous error
		err := e.readKeys(ctx, f, set.ids, e.budget, func(columns []datafile.KeyColumn) {
			keys := newKeyHasher(columns)
			for row := range keys.rows {
				if key := keys.at(row); e.inPass(key) && set.maxSequence[key] > f.SequenceNumber {
					deleted.Add(pos)
					ambiguous = cmp.Or(ambiguous, set.checkNulls(columns, row))
				}
				pos++
			}
		})
		switch path := f.Data.FilePath(); {
		case err != nil:
			return err
		case ambiguous != nil:
			return fmt.Errorf("data file %s: %w", path, ambiguous)
		case pos != f.Data.Count():
			return fmt.Errorf("%w: data file %s has %d rows, but its manifest entry records %d", outcome.ErrIntegrity, path, pos, f.Data.Count())
		}
	}
	return nil
}

// hasEqualityDeletes reports whether equality deletes apply to a group.
func hasEqualityDeletes(g planner.Group) bool {
	return slices.ContainsFunc(g.Files, func(f snapshot.File) bool { return len(f.Applied.Equality) > 0 })
}
