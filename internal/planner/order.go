package planner

import (
	"cmp"
	"slices"
	"sort"

	"compactor/internal/iceberg/snapshot"
	"compactor/internal/iceberg/sortorder"
)

// Most tables declare no sort order, but their rows have one, such as that of a key or a timestamp. Queries prune on
// it. A partition's observed order is the column that sortorder.Sample.Observe finds.

// minOrderedBytes is the size below which the order within a file is of no use to readers.
const minOrderedBytes = 1 << 20

// Unobserved returns the data files of each partition whose order could affect the plan, but is not in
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
		if bytes := rewritten[scope]; !isObserved && bytes > 0 && bytes >= min(o.MinFileSize, max(minOrderedBytes, all.Bytes/2)) {
			partitions = append(partitions, oldestFirst(data))
		}
	}
	return partitions
}

// keyRanges indexes the ranges of a partition's data files in its observed order.
type keyRanges struct {
	files       []*snapshot.Entry // by lower bound
	lowestHigh  []string          // among files[i:]
	oldestAbove []int64           // the lowest sequence number among files[i:]
}

func newKeyRanges(data []*snapshot.Entry) keyRanges {
	files := slices.DeleteFunc(slices.Clone(data), func(e *snapshot.Entry) bool { return len(e.Ranges) == 0 || !e.Ranges[0].Known })
	slices.SortFunc(files, func(a, b *snapshot.Entry) int { return cmp.Compare(a.Ranges[0].Low, b.Ranges[0].Low) })

	k := keyRanges{files: files, lowestHigh: make([]string, len(files)), oldestAbove: make([]int64, len(files))}
	for i, e := range slices.Backward(files) {
		k.lowestHigh[i] = e.Ranges[0].High
		k.oldestAbove[i] = e.Sequence
		if i+1 < len(files) {
			k.lowestHigh[i] = min(k.lowestHigh[i], k.lowestHigh[i+1])
			k.oldestAbove[i] = min(k.oldestAbove[i], k.oldestAbove[i+1])
		}
	}
	return k
}

// firstAbove returns the index of the first file that begins after key, and whether there is one.
func (k keyRanges) firstAbove(key string) (int, bool) {
	i := sort.Search(len(k.files), func(i int) bool { return k.files[i].Ranges[0].Low > key })
	return i, i < len(k.files)
}

// isUpdate reports whether a writer added f below an older file, as a copy-on-write update does. An append ends
// above all of them, even if it has late rows.
func (k keyRanges) isUpdate(f snapshot.File) bool {
	i, found := k.firstAbove(f.Entry.Ranges[0].High)
	return found && k.oldestAbove[i] < f.SequenceNumber && !IsOutput(f.Entry)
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
func (r *grouper) followObservedOrder(g *Group, data []*snapshot.Entry, outputs []snapshot.File) (separate *Group) {
	g.isObserved = true
	ranges := newKeyRanges(data)
	isUpdated := slices.ContainsFunc(data, r.plan.Snapshot.HasDeletes) || slices.ContainsFunc(g.Files, ranges.isUpdate)
	candidates := len(g.Files)
	if isUpdated {
		separate = r.overlaps.addTo(g, outputs)
	}

	if !isUpdated || len(g.Files) == candidates && !slices.ContainsFunc(g.Files, ranges.isScattered) {
		g.Sorting = sortorder.Sorting{}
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
