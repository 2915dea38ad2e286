package planner

import (
	"cmp"
	"slices"
	"sort"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/history"
	"compactor/internal/iceberg/snapshot"
	"compactor/internal/iceberg/sortorder"
)

// Most tables declare no sort order, but their rows have one, and queries prune on it. Appended files keep the order of
// their commits. Updates break that order, so an updated partition follows its observed order: the column that
// sortorder.Sample.Observe finds. So does any partition of a table with identifier fields, because an update leaves no
// trace if its snapshot has expired, or if it consists of a delete and an append.

// compareCommits orders files as they were written.
func (e *evaluator) compareCommits(a, b *snapshot.Entry) int {
	if a.Sequence != b.Sequence {
		return cmp.Compare(a.Sequence, b.Sequence)
	}

	// Format version 1 has no sequence numbers. Expired commits are the oldest.
	if a.SnapshotID != b.SnapshotID {
		expired := new(table.Snapshot)
		x, y := cmp.Or(e.commits[a.SnapshotID], expired), cmp.Or(e.commits[b.SnapshotID], expired)
		return cmp.Or(cmp.Compare(x.TimestampMs, y.TimestampMs), cmp.Compare(a.SnapshotID, b.SnapshotID))
	}
	return cmp.Or(cmp.Compare(a.Position, b.Position), cmp.Compare(a.Path(), b.Path()))
}

// HasUpdates reports whether rows of the data files are deleted, or a writer has added one in place of other files.
func (p *Plan) HasUpdates(data []*snapshot.Entry) bool {
	return slices.ContainsFunc(data, func(e *snapshot.Entry) bool {
		s := p.files.commits[e.SnapshotID]
		return p.Snapshot.HasDeletes(e) || (s != nil && history.MayDeleteRows(s) && history.MayRemoveFiles(s))
	})
}

// OrderNotes names the orders that the plan has observed, and gives advice where it has found none.
func (p *Plan) OrderNotes() (notes []string) {
	for _, g := range p.Groups {
		id, wasObserved := p.Request.Observed[g.Files[0].Entry.Scope()]
		if column, found := p.files.schema.FindColumnName(id); found && g.isObserved {
			notes = append(notes, "files keep the order that they had, by "+column)
		} else if wasObserved {
			notes = append(notes, "files show no order to keep; if queries filter on a column, make it the table's sort order")
		}
	}
	slices.Sort(notes)
	return slices.Compact(notes)
}

// minOrderedBytes is the size below which the order within a file is of no use to readers.
const minOrderedBytes = 1 << 20

// Unobserved returns the data files of each updated partition whose order could affect the plan, but is not in
// Request.Observed. The caller should add those orders and plan again.
//
// That takes column bounds, which are slow to read. It is not necessary for the merge of a tier: its output has the same
// bounds in any order, and will be merged again.
func (p *Plan) Unobserved() (partitions [][]*snapshot.Entry) {
	o := p.Request.Options
	if len(p.Groups) == 0 || len(p.Request.Sorting.Keys) > 0 || o.Strategy == sortorder.StrategyBinpack {
		return nil
	}

	rewritten := make(map[string]int64)
	for _, g := range p.Groups {
		if !g.oldSpec {
			rewritten[g.Files[0].Entry.Scope()] += g.Bytes
		}
	}
	for scope, data := range p.Snapshot.ByPartition() {
		var all ReadCost
		for _, e := range data {
			all.Add(e.File)
		}
		_, isObserved := p.Request.Observed[scope]
		isLarge := rewritten[scope] >= max(1, min(o.MinFileSize, max(minOrderedBytes, all.Bytes/2)))
		if !isObserved && isLarge && (len(p.files.schema.IdentifierFieldIDs) > 0 || p.HasUpdates(data)) {
			partitions = append(partitions, oldestFirst(data))
		}
	}
	return partitions
}

// keyRanges indexes the ranges of a partition's data files in its observed order.
type keyRanges struct {
	files      []*snapshot.Entry // by lower bound
	lowestHigh []string          // among files[i:]
}

func newKeyRanges(data []*snapshot.Entry) keyRanges {
	files := slices.DeleteFunc(slices.Clone(data), func(e *snapshot.Entry) bool { return len(e.Ranges) == 0 || !e.Ranges[0].Known })
	slices.SortFunc(files, func(a, b *snapshot.Entry) int { return cmp.Compare(a.Ranges[0].Low, b.Ranges[0].Low) })

	k := keyRanges{files: files, lowestHigh: make([]string, len(files))}
	for i, e := range slices.Backward(files) {
		k.lowestHigh[i] = e.Ranges[0].High
		if i+1 < len(files) {
			k.lowestHigh[i] = min(k.lowestHigh[i], k.lowestHigh[i+1])
		}
	}
	return k
}

// firstAbove returns the index of the first file that begins after key, and whether there is one.
func (k keyRanges) firstAbove(key string) (int, bool) {
	i := sort.Search(len(k.files), func(i int) bool { return k.files[i].Ranges[0].Low > key })
	return i, i < len(k.files)
}

// isScattered reports whether the range of f covers another file and extends into a third, so that no sequence of
// whole files is in order.
func (k keyRanges) isScattered(f snapshot.File) bool {
	span := f.Entry.Ranges[0]
	covered, found := k.firstAbove(span.Low)
	if !found || !span.Known {
		return false
	}
	next, found := k.firstAbove(k.lowestHigh[covered])
	return found && k.files[next].Ranges[0].Low <= span.High
}

// followObservedOrder decides how the candidates of g keep its observed order. data are the files of the partition, and
// outputs are the full-size files of earlier runs. The result is as for overlapSelector.addTo.
//
// Usually it is enough to splice the files in that order. Rows are sorted only where updates have scattered them.
// Merging such rows yields files that span the partition, so their overlap is limited as in a sorted table. The files
// of writers are not rewritten for that, because the order is not one that the table's owner asked for.
func (g *grouper) followObservedOrder(group *Group, data []*snapshot.Entry, outputs []snapshot.File) (separate *Group) {
	group.isObserved = true
	candidates := len(group.Files)
	separate = g.overlaps.addTo(group, outputs)
	if len(group.Files) == candidates && !slices.ContainsFunc(group.Files, newKeyRanges(data).isScattered) {
		group.Sorting = sortorder.Sorting{}
	}
	return separate
}

// observedColumn returns the field ID of the observed order in which g is sorted, or 0.
func (g Group) observedColumn() int {
	if !g.isObserved || len(g.Sorting.Keys) == 0 {
		return 0
	}
	return g.Sorting.Keys[0].FieldID
}
