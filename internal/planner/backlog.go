package planner

import (
	"cmp"
	"slices"
	"time"

	"github.com/apache/iceberg-go"

	"compactor/internal/iceberg/snapshot"
)

// backlog collects the data files that should be rewritten because of deletes that do not count toward
// their own delete ratio.
//
// Manifests do not record which data file an equality delete or a partition-scoped position delete removes rows
// from, and the delete file stays until all of them are rewritten. Deletes are therefore weighed against all
// the data they apply to: partition deletes against their partition, and global deletes against the table.
// Files and equality deletes whose bounds rule out a match do not count.
type backlog struct {
	snapshot *snapshot.Snapshot
	options  Options
	keys     equalityRules
	marked   map[*snapshot.Entry]bool
	// lastOutput has the highest sequence number of an earlier run's output, by scope. Delete files that
	// have arrived since are merged, so their number is no reason to rewrite data.
	lastOutput map[string]int64
	// lastDelete has the time at which the newest delete file was added, by scope.
	lastDelete map[string]time.Time
	settling   map[*snapshot.Entry]bool // marked because their equality deletes have stopped

	highestRatio float64 // of deleted rows in a scope
}

// reachesRatio reports whether enough rows are deleted for a rewrite.
func (b *backlog) reachesRatio(deleted, rows int64) bool {
	ratio := Ratio(deleted, rows)
	b.highestRatio = max(b.highestRatio, ratio)
	return ratio >= b.options.DeleteRatioThreshold
}

// globalScope is the scope of the equality deletes that apply to all partitions.
const globalScope = ""

func findBacklog(s *snapshot.Snapshot, o Options, keys equalityRules, addedAt func(*snapshot.Entry) time.Time) *backlog {
	b := &backlog{snapshot: s, options: o, keys: keys, marked: make(map[*snapshot.Entry]bool), lastOutput: make(map[string]int64)}
	b.settling = make(map[*snapshot.Entry]bool)
	b.lastDelete = make(map[string]time.Time)
	needed := s.NeededEquality(func(*snapshot.Entry) bool { return true })
	for _, d := range s.Deletes.All {
		matters := needed[d] || d.File.ContentType() != iceberg.EntryContentEqDeletes
		if at := addedAt(d); matters && at.After(b.lastDelete[d.Scope()]) {
			b.lastDelete[d.Scope()] = at
		}
	}

	scopes := s.ByPartition()
	for _, e := range slices.Concat(s.Data, s.Deletes.All) {
		if IsOutput(e) {
			scope := e.Scope()
			b.lastOutput[scope], b.lastOutput[globalScope] = max(b.lastOutput[scope], e.Sequence), max(b.lastOutput[globalScope], e.Sequence)
		}
	}

	if s.IsPartial() { // The deletes would be weighed against too few rows.
		return b
	}
	for scope, data := range scopes {
		b.markPartition(data, s.Deletes.PartitionScoped(scope), b.scale(scope, data))
	}
	if o.ConvertDeletes {
		return b
	}

	scopes[globalScope] = s.Data
	for scope, deletes := range s.Deletes.EqualityByScope() {
		deletes = slices.DeleteFunc(oldestFirst(deletes), func(d *snapshot.Entry) bool { return !needed[d] })
		if len(deletes) == 0 {
			continue
		}
		data := slices.DeleteFunc(oldestFirst(scopes[scope]), func(e *snapshot.Entry) bool {
			return e.Sequence >= deletes[len(deletes)-1].Sequence || !slices.ContainsFunc(s.Deletes.Equality(e), e.MayMatch)
		})

		scale := b.scale(scope, scopes[scope])
		b.markOldest(data, deletes, scope, scale)
		b.markQuiet(data, deletes, scale)
	}
	return b
}

// quietFor returns how long the partition of e has received no deletes. It is 0 if deleted rows are no reason for a rewrite.
func (b *backlog) quietFor(e *snapshot.Entry) time.Duration {
	if b.options.DeleteRatioThreshold > 1 {
		return 0
	}
	return b.options.Now.Sub(b.lastDelete[e.Scope()])
}

// slowsQuietPartition reports whether position deletes justify a rewrite in the partition of e before they reach the
// delete ratio. While deletes keep coming, waiting makes the rewrite more productive. Afterward it only slows readers.
func (b *backlog) slowsQuietPartition(e *snapshot.Entry, deleted, rows int64) bool {
	return ReadCost{Rows: rows, DeletedRows: deleted}.deleteOverhead() >= quietOverhead && b.quietFor(e) >= quietPeriod
}

// markQuiet marks all data files that equality deletes may match, if those have stopped and slow readers enough.
func (b *backlog) markQuiet(data, deletes []*snapshot.Entry, scale int64) {
	var cost ReadCost
	var settledRows int64
	for _, e := range slices.Concat(data, deletes) {
		cost.Add(e.File)
		if isSettled(e) {
			settledRows += e.File.Count()
		}
	}
	hasSettled := 2*settledRows > cost.Rows
	cost.Rows *= scale

	if cost.justifiesSettling(b.quietFor(deletes[len(deletes)-1]), hasSettled) {
		for _, e := range data {
			b.settling[e] = true
		}
	}
}

// includes reports whether a data file with the given deletes should be rewritten.
func (b *backlog) includes(e *snapshot.Entry, applied snapshot.Applied) bool {
	lastOutput, isMaintained := b.lastOutput[e.Scope()]
	files := 0
	for _, d := range applied.Positional {
		files += boolToInt(!isMaintained || d.Sequence <= lastOutput)
	}
	isSlow := b.settling[e] || b.slowsQuietPartition(e, applied.DeletedRows(b.snapshot.ByPath), e.File.Count())
	return b.marked[e] || isSlow || b.options.exceedsDefaultLimit(files, e.File.FileSizeBytes())
}

// countEquality returns 1 if an equality delete counts toward the limit on delete files, and otherwise 0.
func (b *backlog) countEquality(d *snapshot.Entry, scope string) int {
	lastOutput, isMaintained := b.lastOutput[scope]
	return boolToInt(!isMaintained || d.Sequence <= lastOutput || !b.keys.canMerge(d))
}

// scale returns how many times more data files a scope has than were loaded. A batch that weighed
// all deletes of the scope against only its own files would rewrite them far too early.
func (b *backlog) scale(scope string, loaded []*snapshot.Entry) int64 {
	if !b.snapshot.IsBatch() || len(loaded) == 0 {
		return 1
	}
	files := b.snapshot.Live.Files
	if scope != globalScope {
		files = b.snapshot.CountInPartition(loaded[0])
	}
	return int64(max(1, files/len(loaded)))
}

// markPartition marks the data files of a partition once its partition-scoped position deletes reach the
// delete ratio. Merges keep their number low, so the deleted rows would otherwise accumulate forever.
func (b *backlog) markPartition(data, positionDeletes []*snapshot.Entry, scale int64) {
	var rows, deleted, newest int64
	for _, e := range data {
		rows += e.File.Count()
	}
	for _, d := range positionDeletes {
		deleted += d.File.Count()
		newest = max(newest, d.Sequence)
	}

	if b.reachesRatio(deleted, rows*scale) || b.slowsQuietPartition(data[0], deleted, rows*scale) {
		// The deletes can outlive the rewrite, but they cannot reference its outputs.
		for _, e := range data {
			b.marked[e] = e.Sequence < newest || e.Sequence == newest && !IsOutput(e)
		}
	}
}

// markOldest marks the data files of one scope, until the remaining files are below the thresholds.
// They must also be below them without the files that this run may rewrite for their size. Otherwise
// the next run would weigh the same deletes against less data and have work again.
func (b *backlog) markOldest(data, deletes []*snapshot.Entry, scope string, scale int64) {
	for {
		selected := b.selectFiles(data, deletes, scope, scale)
		if len(selected) == 0 {
			wellSized := slices.DeleteFunc(slices.Clone(data), func(e *snapshot.Entry) bool { return b.options.HasWrongSize(e.File) })
			selected = b.selectFiles(wellSized, deletes, scope, scale)
		}
		if len(selected) == 0 {
			return
		}

		// Older files are included, because they would keep the same delete files live.
		n := slices.Index(data, selected[len(selected)-1]) + 1
		for _, e := range data[:n] {
			b.marked[e] = true
		}
		data = data[n:]
	}
}

// selectFiles returns the oldest data files whose rewrite brings the remaining equality deletes below
// the thresholds. Both lists are sorted oldest first. Each delete record is assumed to remove one row,
// as in an upsert.
func (b *backlog) selectFiles(data, deletes []*snapshot.Entry, scope string, scale int64) []*snapshot.Entry {
	var rows, bytes, records int64
	for _, e := range data {
		rows += e.File.Count()
		bytes += e.File.FileSizeBytes()
	}
	files := 0
	for _, d := range deletes {
		records += d.File.Count()
		files += b.countEquality(d, scope)
	}

	for i, e := range data {
		for len(deletes) > 0 && deletes[0].Sequence <= e.Sequence {
			records -= deletes[0].File.Count()
			files -= b.countEquality(deletes[0], scope)
			deletes = deletes[1:]
		}
		if !b.reachesRatio(records, rows*scale) && !b.options.exceedsDefaultLimit(files, bytes*scale) {
			return data[:i]
		}
		rows -= e.File.Count()
		bytes -= e.File.FileSizeBytes()
	}
	return data
}

// oldestFirst returns a copy of entries, sorted by data sequence number and path.
func oldestFirst(entries []*snapshot.Entry) []*snapshot.Entry {
	return slices.SortedFunc(slices.Values(entries), func(a, b *snapshot.Entry) int {
		return cmp.Or(cmp.Compare(a.Sequence, b.Sequence), cmp.Compare(a.Path(), b.Path()))
	})
}
