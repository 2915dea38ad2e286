package planner

import (
	"cmp"
	"slices"
	"time"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/snapshot"
)

const (
	// maxConversionFiles bounds the manifest entries that a conversion writes under the claim.
	maxConversionFiles = 10_000
	maxConversionRows  = 1 << 30
	// conversionRowBytes is the part of Options.Memory per row. The row's four bits take a sixteenth of it.
	conversionRowBytes = 8
)

// A conversion scans the key columns of the data files, however few keys it looks for. So that its cost follows new
// data, the deletes of a large table wait until they justify that scan.
const (
	// cheapScanRows is the number of rows that a run may scan in each table without justification.
	cheapScanRows = 200_000_000
	// The rows that each key and each delete file justify.
	scanRowsPerKey  = 1000
	scanRowsPerFile = 100_000
	// maxConversionDelay is how long a delete may wait. Like quietPeriod, it is far from the period of any common job.
	maxConversionDelay = 19 * time.Hour
)

// Conversion is the work of replacing equality deletes with position deletes or deletion vectors.
type Conversion struct {
	// Files are the data files to cover, by partition and from oldest to newest.
	Files []snapshot.File
	// Deletes are the equality deletes that apply to Files, and to no file that must be skipped.
	Deletes []*snapshot.Entry
	// Skipped lists the data files that keep equality deletes in the table.
	Skipped []Skip
	// Waiting has the most equality delete files and keys that a partition keeps, because they are not due or
	// Options.ConvertDeletes is false.
	Waiting ReadCost
}

// NewConversion plans the conversion of the data files of p that are neither in c nor in the rewritten groups.
// It omits files whose equality deletes would all have to stay for the sake of other files.
func NewConversion(tbl *table.Table, p *Plan, c *snapshot.Coverage, rewritten []Group) Conversion {
	if p.Snapshot == nil || p.Live.EqualityFiles == 0 {
		return Conversion{}
	}

	isRewritten := entriesOf(rewritten)
	isDue, waiting := p.findDueDeletes(isRewritten)
	if len(isDue) == 0 {
		return Conversion{Waiting: waiting}
	}

	// Divide the uncovered data files that have equality deletes into files that can be converted and files that block
	// the removal of their deletes.
	var files []snapshot.File
	var skipped Skips
	blocked := make(snapshot.OldestData)
	for _, e := range p.Snapshot.Data {
		applied, _ := p.Snapshot.Deletes.ForFile(e) // An error would have kept the snapshot from loading.
		covered, attempted := c.Status(e)
		if len(applied.Equality) == 0 || covered || isRewritten[e] || p.Snapshot.InOtherBatch(e) {
			continue
		}
		if filteredOut := e.Borrowed || !p.Snapshot.Matches(e); filteredOut || attempted {
			blocked.Add(e)
			continue
		}

		f := snapshot.File{Data: e.File, SequenceNumber: e.Sequence, Entry: e, Applied: applied}
		if limitation, reason := p.files.skipReason(f); reason != "" {
			skipped.addFile(e.File, limitation, reason)
			blocked.Add(e)
			continue
		}
		files = append(files, f)
	}

	removable := make(map[*snapshot.Entry]bool)
	for _, d := range c.DeletesIn(tbl.Metadata(), p.Snapshot) {
		removable[d] = isDue[d] && !blocked.Needs(tbl.Metadata(), d)
	}
	files = slices.DeleteFunc(files, func(f snapshot.File) bool {
		return !slices.ContainsFunc(f.Applied.Equality, func(d *snapshot.Entry) bool { return removable[d] })
	})

	slices.SortFunc(files, func(x, y snapshot.File) int {
		a, b := x.Entry, y.Entry
		return cmp.Or(cmp.Compare(a.Spec(), b.Spec()), cmp.Compare(a.PartitionKey, b.PartitionKey), cmp.Compare(a.Sequence, b.Sequence), cmp.Compare(a.Path(), b.Path()))
	})
	return Conversion{
		Files:   files,
		Deletes: slices.DeleteFunc(snapshot.EqualityDeletes(files), func(d *snapshot.Entry) bool { return !removable[d] }),
		Skipped: slices.DeleteFunc(skipped, func(s Skip) bool { return slices.Contains(p.Skipped, s) }),
		Waiting: waiting,
	}
}

// findDueDeletes returns the equality deletes to convert in this run, and the value of Conversion.Waiting.
func (p *Plan) findDueDeletes(isRewritten map[*snapshot.Entry]bool) (isDue map[*snapshot.Entry]bool, waiting ReadCost) {
	s, o := p.Snapshot, p.Request.Options
	data := s.ByPartition()
	data[globalScope] = s.Data
	needed := s.NeededEquality(func(e *snapshot.Entry) bool { return !isRewritten[e] })
	isOverdue := func(d *snapshot.Entry) bool { return o.Now.Sub(p.files.addedAt(d)) >= maxConversionDelay }

	byScope := s.Deletes.EqualityByScope()
	pending := make(map[string]ReadCost) // by scope: the deletes that are not due, and the rows to scan for them
	var cheapRows int64
	for scope, deletes := range byScope {
		var cost ReadCost
		for _, d := range deletes {
			if needed[d] || s.IsPartial() {
				cost.Add(d.File)
			}
		}

		// Without all data files, the table's totals decide. Batches that share a delete then agree.
		scan := ReadCost{Files: int64(p.Live.EqualityFiles), Keys: p.Live.EqualityRecords, Rows: p.Live.Rows}
		if !s.IsBatch() && !s.IsPartial() {
			scan = cost
			for _, e := range mayMatch(s, data[scope], deletes) {
				scan.Rows += e.File.Count()
			}
		}
		isJustified := p.Live.Rows <= cheapScanRows || scan.Rows <= scanRowsPerKey*scan.Keys+scanRowsPerFile*scan.Files
		if o.ConvertDeletes && (o.EagerDeletes || isJustified || slices.ContainsFunc(deletes, isOverdue)) {
			continue
		}

		cost.Rows = scan.Rows
		pending[scope] = cost
		if cost.Rows <= cheapScanRows {
			cheapRows += cost.Rows
		}
	}

	// Either all cheap scans are due or none. Each round plans again, so a choice among them would not bound the run.
	allowsCheapScans := o.ConvertDeletes && cheapRows <= cheapScanRows
	isDue = make(map[*snapshot.Entry]bool)
	for scope, deletes := range byScope {
		if cost, isPending := pending[scope]; isPending && (!allowsCheapScans || cost.Rows > cheapScanRows) {
			waiting = ReadCost{Files: max(waiting.Files, cost.Files), Keys: max(waiting.Keys, cost.Keys)}
			continue
		}
		for _, d := range deletes {
			isDue[d] = true
		}
	}
	return isDue, waiting
}

// NextConversion returns as many files of the remaining conversion as one commit should cover.
func NextConversion(tbl *table.Table, p *Plan, c *snapshot.Coverage) []snapshot.File {
	rowsLeft := min(maxConversionRows, cmp.Or(p.Request.Options.Memory/conversionRowBytes, maxConversionRows))
	files := NewConversion(tbl, p, c, nil).Files
	for i, f := range files {
		rowsLeft -= f.Data.Count()
		if i == maxConversionFiles || (i > 0 && rowsLeft < 0) {
			return files[:i]
		}
	}
	return files
}
