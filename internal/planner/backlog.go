package planner

import (
	"cmp"
	"slices"

	"compactor/internal/iceberg/snapshot"
)

// backlog collects the data files that should be rewritten because of their equality deletes.
//
// Manifests do not record which data file an equality delete removes rows from, and the delete file stays
// until every older data file is rewritten. Deletes are therefore weighed against all the data they apply
// to: partition deletes against their partition, and global deletes against the table.
type backlog struct {
	snapshot *snapshot.Snapshot
	options  Options
	marked   map[*snapshot.Entry]bool
}

// globalScope is the scope of the equality deletes that apply to all partitions.
const globalScope = ""

func findBacklog(s *snapshot.Snapshot, o Options) map[*snapshot.Entry]bool {
	b := backlog{snapshot: s, options: o, marked: make(map[*snapshot.Entry]bool)}
	scopes := make(map[string][]*snapshot.Entry)
	for _, data := range s.Data {
		scope := data.Scope()
		scopes[scope] = append(scopes[scope], data)
	}

	if o.ConvertDeletes {
		for scope, data := range scopes {
			b.markConverted(data, s.Deletes.PartitionScoped(scope), b.scale(scope, data))
		}
		return b.marked
	}

	scopes[globalScope] = s.Data
	for scope, deletes := range s.Deletes.EqualityByScope() {
		b.markOldest(oldestFirst(scopes[scope]), oldestFirst(deletes), b.scale(scope, scopes[scope]))
	}
	return b.marked
}

// scale returns how many times more data files a scope has than were loaded. A batch that weighed
// all deletes of the scope against only its own files would rewrite them far too early.
func (b backlog) scale(scope string, loaded []*snapshot.Entry) int64 {
	if !b.snapshot.IsBatch() || len(loaded) == 0 {
		return 1
	}
	files := b.snapshot.Live.Files
	if scope != globalScope {
		files = b.snapshot.CountInPartition(loaded[0])
	}
	return int64(max(1, files/len(loaded)))
}

// markConverted replaces markOldest for a partition whose equality deletes will be converted.
// Conversions can produce partition-scoped position deletes, which count toward no file's delete ratio.
// Without this rule, the deleted rows of an upsert table would accumulate forever.
func (b backlog) markConverted(data, positionDeletes []*snapshot.Entry, scale int64) {
	var rows, deleted int64
	for _, e := range data {
		rows += e.File.Count()
	}
	for _, d := range positionDeletes {
		deleted += d.File.Count()
	}

	if Ratio(deleted, rows*scale) >= b.options.DeleteRatioThreshold {
		for _, e := range data {
			b.marked[e] = true
		}
	}
}

// markOldest marks the data files of one scope, until the remaining files are below the thresholds.
// They must also be below them without the files that this run may rewrite for their size. Otherwise
// the next run would weigh the same deletes against less data and have work again.
func (b backlog) markOldest(data, deletes []*snapshot.Entry, scale int64) {
	newest := deletes[len(deletes)-1].Sequence
	data = slices.DeleteFunc(data, func(e *snapshot.Entry) bool { return e.Sequence >= newest })

	for {
		selected := b.selectFiles(data, deletes, scale)
		if len(selected) == 0 {
			wellSized := slices.DeleteFunc(slices.Clone(data), func(e *snapshot.Entry) bool {
				return e.File.FileSizeBytes() < b.options.MinFileSize || b.options.isOversized(e.File)
			})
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
func (b backlog) selectFiles(data, deletes []*snapshot.Entry, scale int64) []*snapshot.Entry {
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
		if Ratio(records, rows*scale) < b.options.DeleteRatioThreshold && !b.options.exceedsDefaultLimit(len(deletes), bytes*scale) {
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
