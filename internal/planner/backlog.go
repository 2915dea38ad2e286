package planner

import (
	"cmp"
	"slices"
	"strings"
)

// The default limit on delete files grows with the data that must be rewritten to remove them.
const (
	minDeleteFileLimit = 20
	maxDeleteFileLimit = 1000
	// deleteFileCost is how many bytes of rewriting one delete file justifies. It is the default of
	// read.split.open-file-cost, Iceberg's estimate of the cost of opening a file.
	deleteFileCost = 4 << 20
)

// exceedsDefaultLimit reports whether a number of delete files justifies rewriting the given bytes.
// An explicit DeleteFileThreshold replaces this rule.
func (o Options) exceedsDefaultLimit(deleteFiles int, bytes int64) bool {
	limit := min(maxDeleteFileLimit, max(minDeleteFileLimit, bytes/deleteFileCost))
	return o.DeleteFileThreshold == 0 && int64(deleteFiles) >= limit
}

// hasEqualityBacklog reports whether a data file should be rewritten because of its equality deletes.
//
// Manifests do not record which data file an equality delete removes rows from, and the delete file stays
// until every older data file is rewritten. Deletes are therefore weighed against all the data they apply
// to: partition deletes against their partition, and global deletes against the table.
func (p *Plan) hasEqualityBacklog(e *Entry) bool {
	if p.backlog != nil {
		return p.backlog[e]
	}

	partitions := map[string][]*Entry{equalityScope: p.Snapshot.Data}
	for _, data := range p.Snapshot.Data {
		scope := equalityScope + data.Scope()
		partitions[scope] = append(partitions[scope], data)
	}

	p.backlog = make(map[*Entry]bool)
	if p.options.ConvertDeletes {
		delete(partitions, equalityScope)
		for _, data := range partitions {
			p.markConvertedBacklog(data)
		}
		return p.backlog[e]
	}

	for scope, deletes := range p.Snapshot.Deletes.byScope {
		if strings.HasPrefix(scope, equalityScope) {
			p.markBacklog(oldestFirst(partitions[scope]), oldestFirst(deletes), p.scopeScale(scope, partitions[scope]))
		}
	}
	return p.backlog[e]
}

// scopeScale returns how many times more data files a scope has than were loaded. A batch that weighed
// all deletes of the scope against only its own files would rewrite them far too early.
func (p *Plan) scopeScale(scope string, loaded []*Entry) int64 {
	if p.batch == nil || len(loaded) == 0 {
		return 1
	}
	files := p.Live.Files
	if scope != equalityScope {
		files = p.batch.partitionOf(loaded[0]).dataFiles
	}
	return int64(max(1, files/len(loaded)))
}

// markBacklog marks the data files of one scope, until the remaining files are below the thresholds.
// They must also be below them without the files that this run may rewrite for their size. Otherwise
// the next run would weigh the same deletes against less data and have work again.
func (p *Plan) markBacklog(data, deletes []*Entry, scale int64) {
	newest := deletes[len(deletes)-1].Sequence
	data = slices.DeleteFunc(data, func(e *Entry) bool { return e.Sequence >= newest })

	for {
		selected := p.options.selectBacklogFiles(data, deletes, scale)
		if len(selected) == 0 {
			wellSized := slices.DeleteFunc(slices.Clone(data), func(e *Entry) bool {
				return p.IsSmall(e.File.FileSizeBytes()) || p.options.isOversized(e.File)
			})
			selected = p.options.selectBacklogFiles(wellSized, deletes, scale)
		}
		if len(selected) == 0 {
			return
		}

		// Older files are included, because they would keep the same delete files live.
		n := slices.Index(data, selected[len(selected)-1]) + 1
		for _, e := range data[:n] {
			p.backlog[e] = true
		}
		data = data[n:]
	}
}

// selectBacklogFiles returns the oldest data files whose rewrite brings the remaining equality deletes below
// the thresholds. Both lists are sorted oldest first. Each delete record is assumed to remove one row,
// as in an upsert.
func (o Options) selectBacklogFiles(data, deletes []*Entry, scale int64) []*Entry {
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
		if Ratio(records, rows*scale) < o.DeleteRatioThreshold && !o.exceedsDefaultLimit(len(deletes), bytes*scale) {
			return data[:i]
		}
		rows -= e.File.Count()
		bytes -= e.File.FileSizeBytes()
	}
	return data
}

// oldestFirst returns a copy of entries, sorted by data sequence number and path.
func oldestFirst(entries []*Entry) []*Entry {
	return slices.SortedFunc(slices.Values(entries), func(a, b *Entry) int {
		return cmp.Or(cmp.Compare(a.Sequence, b.Sequence), cmp.Compare(a.Path(), b.Path()))
	})
}
