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

// Most tables declare no sort order, but their rows have one, and queries rely on it to skip files. A rewrite should
// keep that order.
//
// If a partition is only appended to, it is enough to keep its files in the order of their commits. Updates break that
// order, so an updated partition follows its observed order: the column that sortorder.Sample.Observe finds.
//
// In a table with identifier fields, every partition is treated as updated. An update leaves no trace if its snapshot
// has expired, or if it consists of a delete and an append.

// compareCommits is a comparison function that sorts data files in the order in which they were written, oldest first.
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

// HasUpdates reports whether the given data files show signs of updates, as opposed to appends only. Either a delete
// file applies to one of them, or one was added by a commit that may have replaced other files, such as a copy-on-write
// update.
func (p *Plan) HasUpdates(data []*snapshot.Entry) bool {
	return slices.ContainsFunc(data, func(e *snapshot.Entry) bool {
		s := p.files.commits[e.SnapshotID]
		return p.Snapshot.HasDeletes(e) || (s != nil && history.MayDeleteRows(s) && history.MayRemoveFiles(s))
	})
}

// OrderNotes returns notes for the user about the row order in the groups of p, if the table declares no sort order.
// The notes name each column whose observed order a group keeps. If the partition of a group was examined (see
// Unobserved) and showed no order, a note suggests declaring one. Partitions without a group get no note.
func (p *Plan) OrderNotes() (notes []string) {
	for _, g := range p.Groups {
		_, wasObserved := p.Request.Observed[g.Files[0].Entry.Scope()]
		if id := g.observedColumn(); id != nil {
			column, _ := p.files.schema.FindColumnName(*id)
			notes = append(notes, "files keep the order that they had, by "+column)
		} else if wasObserved {
			notes = append(notes, "files show no order to keep; if queries filter on a column, make it the table's sort order")
		}
	}
	slices.Sort(notes)
	return slices.Compact(notes)
}

// minOrderedBytes is the number of bytes that a plan must rewrite in a partition before it looks for the partition's
// observed order, unless Options.MinFileSize is even lower. In less data, the order of rows is of no use to readers.
const minOrderedBytes = 1 << 20

// Unobserved returns the partitions whose observed order the planner still needs, each as its data files from oldest to
// newest. These are partitions with updates (see HasUpdates) in a table without a declared order. With identifier
// fields, every partition counts as updated. The strategy binpack needs no orders. The caller should find their orders,
// add them to Request.Observed, and plan again.
//
// Finding an order takes column bounds, which are slow to read. A partition is therefore returned only if the plan
// rewrites enough of it: Options.MinFileSize, or half of its bytes and at least minOrderedBytes. A smaller merge needs
// no order, because its single output has the same bounds in any order, and will be merged again.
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

// keyRanges indexes the data files of a partition by their ranges in the column of its observed order. It serves to
// find files whose rows updates have scattered; see isScattered.
type keyRanges struct {
	files      []*snapshot.Entry // sorted by lower bound, without the files that have no bounds
	lowestHigh []string          // lowestHigh[i] is the lowest upper bound among files[i:]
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

// firstAbove returns the index in k.files of the first file whose lower bound is above key, and whether there is such a
// file.
func (k keyRanges) firstAbove(key string) (int, bool) {
	i := sort.Search(len(k.files), func(i int) bool { return k.files[i].Ranges[0].Low > key })
	return i, i < len(k.files)
}

// isScattered reports whether the rows of f are spread so widely that they must be sorted to keep the partition's
// order. That is the case if the range of f covers another file and extends into a third, because no sequence of whole
// files is then in order. For example, a file with the keys 5-25 is scattered next to files with 10-19 and 20-29.
func (k keyRanges) isScattered(f snapshot.File) bool {
	span := f.Entry.Ranges[0]
	covered, found := k.firstAbove(span.Low)
	if !found || !span.Known {
		return false
	}
	next, found := k.firstAbove(k.lowestHigh[covered])
	return found && k.files[next].Ranges[0].Low <= span.High
}

// followObservedOrder makes group keep the observed order of its partition, which must be in group.Sorting. data has
// all files of the partition, and outputs has those that compactor wrote earlier and that have no reason of their own
// to be rewritten. Any outputs that overlap too many files are added to group. If they do not fit, they are returned as
// a separate group. The result is nil in all other cases.
//
// Usually it is enough to splice the files in the observed order, and group.Sorting is cleared. Rows are sorted only
// where updates have scattered them. Sorting such rows yields files that span the partition, so their overlap is
// limited as in a sorted table. The files of writers are never rewritten for overlap, because the table's owner did not
// ask for this order.
func (g *grouper) followObservedOrder(group *Group, data []*snapshot.Entry, outputs []snapshot.File) (separate *Group) {
	group.isObserved = true
	candidates := len(group.Files)
	separate = g.overlaps.addTo(group, outputs)
	if len(group.Files) == candidates && !slices.ContainsFunc(group.Files, newKeyRanges(data).isScattered) {
		group.Sorting = sortorder.Sorting{}
	}
	return separate
}

// observedColumn returns the field ID of the column by which g's rows are sorted to keep an observed order. It returns
// nil if the rows are not sorted, or are sorted in a declared order.
func (g Group) observedColumn() *int {
	if !g.isObserved || len(g.Sorting.Keys) == 0 {
		return nil
	}
	return new(g.Sorting.Keys[0].FieldID)
}
