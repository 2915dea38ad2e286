package rewrite

import (
	"context"
	"fmt"
	"slices"
	"sync"

	"github.com/apache/arrow-go/v18/arrow"
	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/datafile"
	"compactor/internal/deletefile"
	"compactor/internal/parallel"
	"compactor/internal/splice/parquet"
	"compactor/pkg/rewrite/plan"
)

// equalityKeySet holds the keys of equality deletes that share their columns and their scope, each with the
// highest sequence number it was deleted at.
type equalityKeySet struct {
	columns     []int // positions of the fields in a batch
	maxSequence map[rowHash]int64
}

// equalityCounter counts the rows that equality deletes remove from a group.
type equalityCounter struct {
	deleteCounter
	budget plan.Budget
	// fields are the top-level columns that any delete compares, in the schema's order, which is
	// the order a scan returns them in.
	fields []iceberg.NestedField
	mu     sync.Mutex
	sets   map[string][]*equalityKeySet // by scope: a partition, or the whole table
	// Keys that do not fit in memory are partitioned by hash and processed in several passes.
	pass, passes uint64
}

// keyReadConcurrency is the number of files read concurrently. The budget covers that many batches.
const keyReadConcurrency = 4

// findDeletedRows returns the rows of g that any delete removes, by data file. It returns nil if an
// equality field cannot be projected because it is nested or was dropped from the schema.
func (c deleteCounter) findDeletedRows(ctx context.Context, g plan.Group, budget plan.Budget) (map[string]*deletefile.Bitmap, error) {
	deletes := plan.EqualityDeletes(g.Files)
	fields, all := plan.KeyColumns(c.tbl.Schema(), deletes)
	if !all {
		return nil, nil
	}
	deleted, err := readDeletedRows(ctx, c.storage, g.Files, deletefile.ReadPositions)
	if err != nil {
		return nil, err
	}

	e := equalityCounter{deleteCounter: c, budget: budget, fields: fields}
	e.passes = uint64(1 + plan.KeyMemory(deletes)/2/max(1, budget.KeyBytes)) // A key set needs under half of iceberg-go's memory.
	for ; e.pass < e.passes; e.pass++ {
		e.sets = make(map[string][]*equalityKeySet)
		err := parallel.ForEach(ctx, keyReadConcurrency, deletes, func(ctx context.Context, _ int, d *plan.Entry) error { return e.load(ctx, d) })
		if err != nil {
			return nil, err
		}
		err = parallel.ForEach(ctx, keyReadConcurrency, g.Files, func(ctx context.Context, _ int, f plan.File) error {
			return e.markDeleted(ctx, f, deleted[f.Data.FilePath()])
		})
		if err != nil {
			return nil, err
		}
	}
	return deleted, nil
}

// findDroppedRows sets res.dropped for a group that has equality deletes.
func (r *Rewriter) findDroppedRows(ctx context.Context, tbl *table.Table, res *Result) error {
	if !hasEqualityDeletes(res.Group) {
		return nil
	}

	storage, err := tbl.FS(ctx)
	if err != nil {
		return fmt.Errorf("open storage of table: %w", err)
	}
	if res.footers == nil { // Another process rewrote the group.
		if res.footers, err = datafile.InspectAll(ctx, tbl, res.Group.Files, r.reserveInspectionMemory); err != nil {
			return err
		}
	}

	return r.withReservedMemory(ctx, plan.Estimate(tbl, res.Group, res.footers.Memory(tbl)), func(budget plan.Budget) (err error) {
		res.dropped, err = deleteCounter{tbl: tbl, storage: storage, footers: res.footers}.findDeletedRows(ctx, res.Group, budget)
		return err
	})
}

// inspectForSplice reads the footers and finds the dropped rows of a group that Check will read again.
// It returns an UnsupportedError if the group needs the general engine.
func (r *Rewriter) inspectForSplice(ctx context.Context, tbl *table.Table, res *Result) (err error) {
	if res.footers, err = r.inspectDecodable(ctx, tbl, res.Group.Files); err != nil {
		return err
	}
	if err := r.findDroppedRows(ctx, tbl, res); err != nil || res.dropped != nil || !hasEqualityDeletes(res.Group) {
		return err
	}
	return &parquet.UnsupportedError{Rule: ruleDeletes}
}

// load reads the keys of a delete file.
func (e *equalityCounter) load(ctx context.Context, d *plan.Entry) error {
	scope := d.Scope()
	if spec := e.tbl.Metadata().PartitionSpecByID(d.Spec()); spec != nil && spec.IsUnpartitioned() {
		scope = ""
	}

	var columns []int
	var names []string
	for i, field := range e.fields {
		if slices.Contains(d.File.EqualityFieldIDs(), field.ID) {
			columns, names = append(columns, i), append(names, field.Name)
		}
	}

	latest := e.keySetFor(scope, columns)
	o := datafile.ReadOptions{Fields: names, IgnoreDeletes: true, BatchBytes: e.budget.BatchBytes, BatchRows: scanBatchRows}
	err := forEachBatch(ctx, e.tbl, []plan.File{{Data: d.File, SequenceNumber: d.Sequence}}, o, func(rec arrow.RecordBatch) {
		e.mu.Lock()
		defer e.mu.Unlock()
		keys := newRowHasher(rec.Columns(), int(rec.NumRows()), newKeyMixer)
		for row := range int(rec.NumRows()) {
			if key := keys.at(row); e.inPass(key) {
				latest[key] = max(latest[key], d.Sequence)
			}
		}
	})
	if err != nil {
		return fmt.Errorf("read equality deletes %s: %w", d.Path(), err)
	}
	return nil
}

// inPass reports whether the current pass handles key.
func (e *equalityCounter) inPass(key rowHash) bool { return key.low%e.passes == e.pass }

// keySetFor returns the key set for a scope and its equality columns, creating it if necessary.
func (e *equalityCounter) keySetFor(scope string, columns []int) map[rowHash]int64 {
	e.mu.Lock()
	defer e.mu.Unlock()
	for _, s := range e.sets[scope] {
		if slices.Equal(s.columns, columns) {
			return s.maxSequence
		}
	}

	s := &equalityKeySet{columns: columns, maxSequence: make(map[rowHash]int64)}
	e.sets[scope] = append(e.sets[scope], s)
	return s.maxSequence
}

// markDeleted reads the key of every row of f, and adds the rows matched by a later delete to deleted.
func (e *equalityCounter) markDeleted(ctx context.Context, f plan.File, deleted *deletefile.Bitmap) error {
	sets := slices.Concat(e.sets[""], e.sets[f.Entry.Scope()])
	names := make([]string, len(e.fields))
	for i, field := range e.fields {
		names[i] = field.Name
	}
	extra := e.footers.ExtraColumn(f, names)
	if extra != "" {
		names = append(names, extra)
	}

	var pos int64
	o := datafile.ReadOptions{Fields: names, IgnoreDeletes: true, Footers: e.footers, BatchBytes: e.budget.BatchBytes, BatchRows: scanBatchRows}
	err := forEachBatch(ctx, e.tbl, []plan.File{f}, o, func(rec arrow.RecordBatch) {
		var keyColumns []arrow.Array
		for i, column := range rec.Columns() {
			if extra == "" || rec.ColumnName(i) != extra {
				keyColumns = append(keyColumns, column)
			}
		}

		keys := make([]*rowHasher, len(sets))
		for i, set := range sets {
			columns := make([]arrow.Array, len(set.columns))
			for k, c := range set.columns {
				columns[k] = keyColumns[c]
			}
			keys[i] = newRowHasher(columns, int(rec.NumRows()), newKeyMixer)
		}
		for row := range int(rec.NumRows()) {
			for i, set := range sets {
				if key := keys[i].at(row); e.inPass(key) && set.maxSequence[key] > f.SequenceNumber {
					deleted.Add(pos)
				}
			}
			pos++
		}
	})
	if err == nil && pos != f.Data.Count() {
		err = fmt.Errorf("%w: data file %s has %d rows, but its manifest entry records %d", ErrIntegrity, f.Data.FilePath(), pos, f.Data.Count())
	}
	return err
}

// hasEqualityDeletes reports whether equality deletes apply to a group.
func hasEqualityDeletes(g plan.Group) bool {
	return slices.ContainsFunc(g.Files, func(f plan.File) bool { return len(f.Applied.Equality) > 0 })
}
