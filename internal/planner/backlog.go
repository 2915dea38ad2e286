package planner

import (
	"cmp"
	"slices"
	"time"

	"github.com/apache/iceberg-go"

	"compactor/internal/iceberg/snapshot"
)

// backlog finds the data files that should be rewritten because of deletes that several data files share: equality
// deletes and partition-scoped position deletes. It also applies the lower delete thresholds for quiet partitions and
// old files.
//
// Manifests do not record which data file a shared delete removes rows from, so no file's own delete ratio includes it.
// The delete file stays until all data files that it applies to are rewritten. Shared deletes are therefore compared
// with all the rows that they apply to: those of their partition, or those of the table for global deletes. Data files
// and equality deletes whose column bounds rule out a match do not count.
type backlog struct {
	snapshot *snapshot.Snapshot
	options  Options
	ages     *fileAges
	// marked has the data files to rewrite because the deletes that they share have reached a threshold.
	marked map[*snapshot.Entry]bool
	// markedForAge has the data files to rewrite because their partition is old. Its partition-scoped position deletes
	// would be too few to justify the rewrite of younger files.
	markedForAge map[*snapshot.Entry]bool
	// lastDelete has the time at which each partition received its newest delete file, by Entry.Scope.
	lastDelete map[string]time.Time

	// highestRatio is the highest ratio of deleted rows that was compared with Options.DeleteRatioThreshold. The
	// explanation of an empty plan uses it to show how close a rewrite was.
	highestRatio float64
	// highestQuietRatio is the highest ratio of deleted rows that was compared with quietDeleteRatio, the lower
	// threshold for quiet partitions. It also serves to explain an empty plan.
	highestQuietRatio float64
}

// reachesRatio reports whether deleted/rows reaches Options.DeleteRatioThreshold. It also updates b.highestRatio.
func (b *backlog) reachesRatio(deleted, rows int64) bool {
	ratio := Ratio(deleted, rows)
	b.highestRatio = max(b.highestRatio, ratio)
	return ratio >= b.options.DeleteRatioThreshold
}

// globalScope is the key for equality deletes that apply to all partitions, in maps that are otherwise keyed by
// partition (snapshot.Entry.Scope).
const globalScope = ""

// findBacklog examines the equality deletes and partition-scoped position deletes of s, and records the data files that
// should be rewritten because of them. addedAt estimates when a file was added to the table.
func findBacklog(s *snapshot.Snapshot, o Options, addedAt func(*snapshot.Entry) time.Time, ages *fileAges) *backlog {
	b := &backlog{
		snapshot: s, options: o, ages: ages,
		marked: make(map[*snapshot.Entry]bool), markedForAge: make(map[*snapshot.Entry]bool), lastDelete: make(map[string]time.Time),
	}

	// Find each partition's newest delete, which tells whether the partition is quiet. An equality delete that can
	// match no data file does not count.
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
		b.markPartition(data, s.UnattributedDeletes(scope), b.scale(scope, data))
	}

	// Equality deletes justify a rewrite only if no conversion will remove them.
	if o.ConvertDeletes {
		return b
	}

	scopes[globalScope] = s.Data
	hasMatch := s.EqualityMatcher()
	for scope, deletes := range s.Deletes.EqualityByScope() {
		deletes = slices.DeleteFunc(oldestFirst(deletes), func(d *snapshot.Entry) bool { return !needed[d] })
		b.markOldest(oldestFirst(mayMatch(hasMatch, scopes[scope], deletes)), deletes, b.scale(scope, scopes[scope]))
	}
	return b
}

// mayMatch returns the files in data from which equality deletes may remove rows, judging by sequence numbers and
// column bounds. data and deletes are the data files and equality deletes of one partition, or of the whole table for
// global deletes. hasMatch is the snapshot's EqualityMatcher.
func mayMatch(hasMatch func(*snapshot.Entry) bool, data, deletes []*snapshot.Entry) []*snapshot.Entry {
	var newest int64
	for _, d := range deletes {
		newest = max(newest, d.Sequence)
	}
	return slices.DeleteFunc(slices.Clone(data), func(e *snapshot.Entry) bool { return e.Sequence >= newest || !hasMatch(e) })
}

// quietDeleteRatio is the ratio of deleted rows, about 9%, from which a file in a quiet partition is rewritten. At that
// ratio, a scan reads 10% (minGain) more rows than it returns.
const quietDeleteRatio = minGain / (1 + minGain)

// slowsQuietPartition reports whether the partition of the data file e has stopped receiving deletes, and deleted/rows
// reaches the lower threshold for such partitions, quietDeleteRatio. deleted counts rows that are deleted by position.
//
// While deletes keep coming, waiting lets one rewrite remove more of them. Afterward, waiting only slows readers. The
// result is always false if the user has raised the delete ratio threshold.
func (b *backlog) slowsQuietPartition(e *snapshot.Entry, deleted, rows int64) bool {
	isQuiet := b.options.Now.Sub(b.lastDelete[e.Scope()]) >= quietPeriod
	if !isQuiet || b.options.toleratesDeletes() {
		return false
	}
	ratio := Ratio(deleted, rows)
	b.highestQuietRatio = max(b.highestQuietRatio, ratio)
	return ratio >= quietDeleteRatio
}

// includes reports whether the data file e should be rewritten because of deletes that it shares with other files, or
// because it has enough deleted rows for a quiet partition. load measures the deletes of e.
func (b *backlog) includes(e *snapshot.Entry, load snapshot.DeleteLoad) bool {
	return b.marked[e] || b.slowsQuietPartition(e, load.Rows, e.File.Count())
}

// includesForAge reports whether the data file e should be rewritten under the rule that old files tolerate fewer
// deleted rows. Either e meets that rule with its own deletes, or its partition does with its partition-scoped position
// deletes. ratio is the fraction of e's rows that its own position deletes or its deletion vector remove.
func (b *backlog) includesForAge(e *snapshot.Entry, ratio float64) bool {
	return b.markedForAge[e] || b.hasAged(ratio, e)
}

// hasAged reports whether files are old enough that the given ratio of deleted rows justifies their rewrite. It is
// always false if the user has raised the delete ratio threshold.
func (b *backlog) hasAged(ratio float64, files ...*snapshot.Entry) bool {
	return !b.options.toleratesDeletes() && b.ages.justifyRewrite(ratio, files...)
}

// scale returns the factor by which to multiply the rows and bytes of the loaded data files, to estimate those of their
// whole partition, or of the table for globalScope. It is 1 unless the table has too many files to be planned at once,
// and is loaded in parts (batches).
//
// A batch may hold only a tenth of a partition's data files, but all deletes that apply to them. Without the factor of
// 10, the delete ratio would seem ten times too high, and the files would be rewritten far too early.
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

// markPartition records in b that the data files of one partition should be rewritten, if its partition-scoped position
// deletes remove enough of its rows. Files that are newer than all of those deletes are left out. No limit on the
// number of delete files would cause that rewrite, because merging keeps their number low.
//
// scale multiplies the rows of data if only a part of the partition is loaded; see backlog.scale.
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

	// Select only the files that the deletes can reference. The deletes can outlive a rewrite, but they cannot
	// reference its outputs.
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

// markOldest records in b that data files should be rewritten, oldest first, until the equality deletes that apply to
// the remaining files are below the thresholds for deleted rows and for delete files. data and deletes belong to one
// partition, or to the whole table for global deletes, and are sorted oldest first. scale multiplies the rows and bytes
// of data if only a part of the files is loaded; see backlog.scale.
//
// The deletes must also be below the thresholds without the files that this run may rewrite for their size. Otherwise
// the next run would compare the same deletes with less data, and would have work again.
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

// selectFiles returns the oldest data files whose rewrite brings the remaining equality deletes below the thresholds
// for deleted rows and for delete files. Both lists are sorted oldest first. Each delete record is assumed to remove
// one row, as in an upsert. scale multiplies the rows and bytes of data; see backlog.scale.
//
// For example, three data files of 1000 rows have the sequence numbers 1, 3 and 5. Three delete files of 800, 200 and
// 100 keys have the sequence numbers 2, 4 and 6. That is 1100 keys for 3000 rows, or 37%, which exceeds the default
// threshold of 30%. Without the oldest data file, the oldest delete file applies to nothing. That leaves 300 keys for
// 2000 rows, or 15%, so only the oldest data file is returned.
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
