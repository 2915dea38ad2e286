package undrop

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/history"
	"compactor/internal/iceberg/manifest"
	"compactor/internal/iceberg/partition"
	"compactor/internal/outcome"
	"compactor/internal/parallel"
	"compactor/internal/scalar"
	"compactor/internal/textfmt"
)

// concurrentCommits is how many later commits are examined at once. Each holds a manifest list in memory.
const concurrentCommits = 8

// laterCommit is a snapshot that follows a watched drop, and that may change rows.
type laterCommit struct {
	snapshot *table.Snapshot
	// lastDrop is the index in watcher.drops of the newest drop before the snapshot.
	lastDrop int
	// deletesRows is true if the snapshot may delete or update rows. It could have missed dropped rows.
	deletesRows bool
	// refills is true if the snapshot may add rows to a dropped partition. They could be copies of dropped rows.
	refills bool
}

// watcher finds the commits that may have done something else if the dropped rows had still been there.
type watcher struct {
	schema *iceberg.Schema
	specs  manifest.Specs
	drops  []int64 // oldest first
	// firstDrop has the index in drops of the first drop of each partition, by the partition's hash.
	firstDrop map[uint64]int
	// highest has, for each spec with dropped files, their highest upper bound in each of its source columns, by field ID. The
	// bound is nil if a file has none.
	highest  map[int32]map[int]any
	examined map[int64]*laterCommit
}

func newWatcher(tbl *table.Table) *watcher {
	return &watcher{
		schema: tbl.Schema(), specs: manifest.NewSpecs(tbl.Metadata()),
		firstDrop: map[uint64]int{}, highest: map[int32]map[int]any{}, examined: map[int64]*laterCommit{},
	}
}

// watch adds a file of the drop with the given ID. The drops must be added oldest first, and before commitsOf is called.
func (w *watcher) watch(dropID int64, f droppedFile) {
	if n := len(w.drops); n == 0 || w.drops[n-1] != dropID {
		w.drops = append(w.drops, dropID)
	}
	if _, isKnown := w.firstDrop[f.partition]; !isKnown {
		w.firstDrop[f.partition] = len(w.drops) - 1
	}

	specID := f.file.SpecID()
	if w.highest[specID] == nil {
		w.highest[specID] = map[int]any{}
		spec := w.specs[int(specID)].PartitionSpec
		for _, field := range spec.Fields() {
			_, w.highest[specID][field.SourceID()] = w.boundsOf(f.file, field.SourceID())
		}
	}
	for column, highest := range w.highest[specID] {
		if highest == nil {
			continue
		}
		if _, upper := w.boundsOf(f.file, column); upper == nil || scalar.Compare(upper, highest) > 0 {
			w.highest[specID][column] = upper
		}
	}
}

// boundsOf returns the bounds of a column in a file. They are nil if they are unknown.
func (w *watcher) boundsOf(df iceberg.DataFile, column int) (lower, upper any) {
	typ, exists := w.schema.FindTypeByID(column)
	low, high := scalar.BoundsOf(df, column)
	if !exists || low == nil || high == nil {
		return nil, nil
	}
	return scalar.DecodeBound(typ, low), scalar.DecodeBound(typ, high)
}

// commitsOf returns the later commits in the history of tbl, oldest first. It reads each snapshot only once.
func (w *watcher) commitsOf(ctx context.Context, tbl *table.Table) (commits []*laterCommit, _ error) {
	var unread []*laterCommit
	lastDrop := -1
	for _, s := range slices.Backward(slices.Collect(history.Ancestry(tbl.Metadata(), tbl.CurrentSnapshot()))) {
		lastDrop = max(lastDrop, slices.Index(w.drops, s.SnapshotID))
		summary := history.Summary(s)
		if lastDrop < 0 || history.PreservesRows(&summary) || history.DropsPartitions(s) || history.UndoesDrop(s) {
			continue
		}

		c := w.examined[s.SnapshotID]
		if c == nil {
			c = &laterCommit{snapshot: s, lastDrop: lastDrop}
			unread = append(unread, c)
		}
		commits = append(commits, c)
	}

	err := parallel.ForEach(ctx, concurrentCommits, unread, func(ctx context.Context, _ int, c *laterCommit) error { return w.examine(ctx, tbl, c) })
	if err != nil {
		return nil, fmt.Errorf("read the commits since the drop: %w", err)
	}
	for _, c := range unread {
		w.examined[c.snapshot.SnapshotID] = c
	}
	return commits, nil
}

// examine sets c.deletesRows and c.refills from the manifests that the commit has written.
func (w *watcher) examine(ctx context.Context, tbl *table.Table, c *laterCommit) error {
	id := c.snapshot.SnapshotID
	reader, manifests, err := manifest.OpenSnapshot(ctx, tbl, c.snapshot)
	if err != nil {
		return err
	}
	reader.Bounds = true
	keys := partition.KeysByManifest(manifest.NewSpecs(tbl.Metadata()), manifests)

	c.deletesRows = history.MayDeleteRows(c.snapshot)
	for i, m := range manifests {
		if m.SnapshotID() != id || !m.HasAddedFiles() {
			continue
		}
		if manifest.HasDeletes(m) { // Some writers call such a commit an append.
			c.deletesRows = true
			continue
		}
		for e, err := range reader.Entries(ctx, m) {
			if err != nil {
				return err
			}
			if df := e.DataFile(); e.SnapshotID() == id && w.mayRefill(df, keys[i].Hash(df), c.lastDrop) {
				c.refills = true
				break
			}
		}
	}
	return nil
}

// mayRefill reports whether a new file, whose partition has the given hash, may have rows of a partition that was dropped
// no later than in w.drops[lastDrop].
func (w *watcher) mayRefill(df iceberg.DataFile, partition uint64, lastDrop int) bool {
	if first, wasDropped := w.firstDrop[partition]; wasDropped && first <= lastDrop {
		return true
	}

	// The partitions of different specs cannot be compared, so the bounds must show that the rows are newer.
	for specID, highest := range w.highest {
		if specID != df.SpecID() && !w.isAbove(df, highest) {
			return true
		}
	}
	return false
}

// isAbove reports whether all values that df has in one of the columns exceed that column's element of highest.
func (w *watcher) isAbove(df iceberg.DataFile, highest map[int]any) bool {
	for column, bound := range highest {
		if lower, _ := w.boundsOf(df, column); lower != nil && bound != nil && scalar.Compare(lower, bound) > 0 {
			return true
		}
	}
	return false
}

// admitLaterCommits returns the later commits of tbl, and reports those that need the operator's consent. It fails if there
// are any, unless Options.AllowLaterChanges is set.
func (u *undo) admitLaterCommits(ctx context.Context, tbl *table.Table) ([]*laterCommit, error) {
	commits, err := u.watcher.commitsOf(ctx, tbl)
	if err != nil {
		return nil, err
	}

	var deleting, refilling []int64
	for _, c := range commits {
		if c.deletesRows {
			deleting = append(deleting, c.snapshot.SnapshotID)
		}
		if c.refills {
			refilling = append(refilling, c.snapshot.SnapshotID)
		}
	}
	u.rep.LaterDeletes = deleting
	u.rep.LaterAdditions = refilling
	if u.opts.AllowLaterChanges || len(deleting)+len(refilling) == 0 {
		return commits, nil
	}

	var risks []string
	if len(deleting) > 0 {
		risks = append(risks, describeCommits(deleting)+" deleted or updated rows, and may have missed the dropped rows")
	}
	if len(refilling) > 0 {
		risks = append(risks, describeCommits(refilling)+" added rows to the dropped partitions, which the undo would duplicate if they are copies of dropped rows")
	}
	return nil, outcome.Mark(outcome.ErrSkipped, fmt.Errorf("since the drop, %s; to get the rows back anyway, run %s", strings.Join(risks, "; "), u.command(true)))
}

func describeCommits(ids []int64) string {
	return textfmt.Noun(len(ids), "snapshot") + " " + textfmt.JoinTruncated(textfmt.Numbers(ids))
}
