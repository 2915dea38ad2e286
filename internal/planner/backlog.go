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
	ages     *fileAges
	marked   map[*snapshot.Entry]bool
	// markedForAge has the files of partitions whose partition-scoped deletes are too many only for the partition's age.
	markedForAge map[*snapshot.Entry]bool
	// lastDelete has the time at which the newest delete file was added, by scope.
	lastDelete map[string]time.Time

	highestRatio      float64 // of deleted rows in a scope
	highestQuietRatio float64 // of those to which quietDeleteRatio applies
}

// reachesRatio reports whether enough rows are deleted for a rewrite.
func (b *backlog) reachesRatio(deleted, rows int64) bool {
	ratio := Ratio(deleted, rows)
	b.highestRatio = max(b.highestRatio, ratio)
	return ratio >= b.options.DeleteRatioThreshold
}

// globalScope is the scope of the equality deletes that apply to all partitions.
const globalScope = ""

func findBacklog(s *snapshot.Snapshot, o Options, addedAt func(*snapshot.Entry) time.Time, ages *fileAges) *backlog {
	b := &backlog{
		snapshot: s, options: o, ages: ages,
		marked: make(map[*snapshot.Entry]bool), markedForAge: make(map[*snapshot.Entry]bool), lastDelete: make(map[string]time.Time),
	}
	needed := s.NeededEquality(func(*snapshot.Entry) bool { return true })
	for _, d := range s.Deletes.All {
		matters := needed[d] || d.File.ContentType() != iceberg.EntryContentEqDeletes
		if at := addedAt(d); matters && at.After(b.lastDelete[d.Scope()]) {
			b.lastDelete[d.Scope()] = at
		}
	}

	if s.IsPartial() { // The deletes would be weighed against too few rows.
		return b
	}
	scopes := s.ByPartition()
	for scope, data := range scopes {
		b.markPartition(data, s.Deletes.PartitionScoped(scope), b.scale(scope, data))
	}
	if o.ConvertDeletes {
		return b
	}

	scopes[globalScope] = s.Data
	for scope, deletes := range s.Deletes.EqualityByScope() {
		deletes = slices.DeleteFunc(oldestFirst(deletes), func(d *snapshot.Entry) bool { return !needed[d] })
		b.markOldest(oldestFirst(mayMatch(s, scopes[scope], deletes)), deletes, b.scale(scope, scopes[scope]))
	}
	return b
}

// mayMatch returns the data files of a scope from which its equality deletes may remove rows.
func mayMatch(s *snapshot.Snapshot, data, deletes []*snapshot.Entry) []*snapshot.Entry {
	var newest int64
	for _, d := range deletes {
		newest = max(newest, d.Sequence)
	}
	return slices.DeleteFunc(slices.Clone(data), func(e *snapshot.Entry) bool {
		return e.Sequence >= newest || !slices.ContainsFunc(s.Deletes.Equality(e), e.MayMatch)
	})
}

// quietDeleteRatio is the ratio of deleted rows that slows a scan by minGain.
const quietDeleteRatio = minGain / (1 + minGain)

// slowsQuietPartition reports whether position deletes justify a rewrite in the partition of e before they reach the
// delete ratio. While deletes keep coming, waiting makes the rewrite more productive. Afterward it only slows readers.
func (b *backlog) slowsQuietPartition(e *snapshot.Entry, deleted, rows int64) bool {
	isQuiet := b.options.Now.Sub(b.lastDelete[e.Scope()]) >= quietPeriod
	if !isQuiet || b.options.toleratesDeletes() {
		return false
	}
	ratio := Ratio(deleted, rows)
	b.highestQuietRatio = max(b.highestQuietRatio, ratio)
	return ratio >= quietDeleteRatio
}

// includes reports whether a data file with the given deletes should be rewritten.
func (b *backlog) includes(e *snapshot.Entry, applied snapshot.Applied) bool {
	return b.marked[e] || b.slowsQuietPartition(e, applied.DeletedRows(b.snapshot.ByPath), e.File.Count())
}

// includesForAge reports whether a data file should be rewritten because it or its partition is too old for its deletes.
// ratio counts the rows that the file's own position deletes or its deletion vector remove.
func (b *backlog) includesForAge(e *snapshot.Entry, ratio float64) bool {
	return b.markedForAge[e] || b.hasAged(ratio, e)
}

// hasAged reports whether files are too old for the given ratio of deleted rows.
func (b *backlog) hasAged(ratio float64, files ...*snapshot.Entry) bool {
	return !b.options.toleratesDeletes() && b.ages.justifyRewrite(ratio, files...)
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
	if len(positionDeletes) == 0 {
		return
	}

	var rows, deleted, newest int64
	for _, e := range data {
		rows += e.File.Count()
	}
	for _, d := range positionDeletes {
		deleted += d.File.Count()
		newest = max(newest, d.Sequence)
	}

	// The deletes can outlive a rewrite, but they cannot reference its outputs.
	affected := slices.DeleteFunc(slices.Clone(data), func(e *snapshot.Entry) bool {
		return e.Sequence > newest || (e.Sequence == newest && isOutput(e))
	})

	var marks map[*snapshot.Entry]bool
	switch {
	case b.reachesRatio(deleted, rows*scale) || b.slowsQuietPartition(data[0], deleted, rows*scale):
		marks = b.marked
	case b.hasAged(Ratio(deleted, rows*scale), affected...):
		marks = b.markedForAge
	default:
		return
	}
	for _, e := range affected {
		marks[e] = true
	}
}

// markOldest marks the data files of one scope, until the remaining files are below the thresholds.
// They must also be below them without the files that this run may rewrite for their size. Otherwise
// the next run would weigh the same deletes against less data and have work again.
func (b *backlog) markOldest(data, deletes []*snapshot.Entry, scale int64) {
	for {
		selected := b.selectFiles(data, deletes, scale)
		if len(selected) == 0 {
			wellSized := slices.DeleteFunc(slices.Clone(data), b.options.hasWrongSize)
			selected = b.selectFiles(wellSized, deletes, scale)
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
func (b *backlog) selectFiles(data, deletes []*snapshot.Entry, scale int64) []*snapshot.Entry {
	var rows, bytes, records int64
	for _, e := range data {
		rows += e.File.Count()
		bytes += e.File.FileSizeBytes()
	}
	for _, d := range deletes {
		records += d.File.Count()
	}

	for i, e := range data {
		for len(deletes) > 0 && deletes[0].Sequence <= e.Sequence {
			records -= deletes[0].File.Count()
			deletes = deletes[1:]
		}
		if !b.reachesRatio(records, rows*scale) && !b.options.exceedsDefaultLimit(len(deletes), bytes*scale) {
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
