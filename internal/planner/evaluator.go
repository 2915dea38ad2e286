package planner

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/manifest"
	"compactor/internal/iceberg/property"
	"compactor/internal/iceberg/snapshot"
	"compactor/internal/iceberg/sortorder"
	"compactor/internal/iceberg/support"
	"compactor/internal/outcome"
)

// reasonDuplicate explains why a data file with several live manifest entries is skipped. A writer
// that replays a commit, or an import that runs twice, leaves such entries.
const reasonDuplicate = "the snapshot lists the data file more than once, so rewriting it could change query results; " +
	"run compactor check for details and a fix"

// evaluator judges the data files of a snapshot one by one: whether each is a candidate, and whether it can be
// rewritten.
type evaluator struct {
	snapshot   *snapshot.Snapshot
	options    Options
	sorting    sortorder.Sorting
	specs      manifest.Specs
	schema     *iceberg.Schema
	properties iceberg.Properties
	addedAt    func(*snapshot.Entry) time.Time
	ages       *fileAges
	commits    map[int64]*table.Snapshot // the retained snapshots, by ID

	highestRatio float64 // of deleted rows, in the files that were evaluated

	// These are computed on first use.
	backlog   *backlog
	lastWrite map[string]int64
	disjoint  map[*snapshot.Entry]bool
}

// evaluate returns a data file with its deletes, and the reasons to rewrite it.
func (e *evaluator) evaluate(entry *snapshot.Entry) (snapshot.File, mark, error) {
	applied, err := e.snapshot.Deletes.ForFile(entry)
	if err != nil {
		return snapshot.File{}, mark{}, err
	}

	o := e.options
	size := entry.File.FileSizeBytes()
	deleted := applied.DeletedRows(e.snapshot.ByPath)
	deleteRatio := Ratio(deleted, entry.File.Count())
	m := mark{liveBytes: size - int64(float64(size)*deleteRatio), small: size < o.MinFileSize, large: o.isOversized(entry.File)}

	e.highestRatio = max(e.highestRatio, deleteRatio)
	tooMany := o.DeleteFileThreshold > 0 && applied.FileCount() >= o.DeleteFileThreshold
	backlog := applied.FileCount() > 0 && e.hasBacklog(entry, applied)
	reachesRatio := deleted > 0 && deleteRatio >= o.DeleteRatioThreshold
	m.tooManyDeletes = tooMany || backlog || reachesRatio
	if !m.tooManyDeletes && applied.FileCount() > 0 {
		m.agedDeletes = e.backlog.includesForAge(entry, deleteRatio) // hasBacklog has set the backlog.
		m.tooManyDeletes = m.agedDeletes
	}

	m.lacksLayout = m.small && lacksOrder(entry, e.sorting) && !e.hasOwnRange(entry)

	// ColdFront leaves the order and the row group limit to compaction. An output has both, so no file is
	// rewritten twice for its layout. A file without split offsets counts as one row group.
	if e.properties[property.ColdFrontSortKey] != "" && !isOutput(entry) {
		m.lacksLayout = true
		limit := int64(e.properties.GetInt(table.ParquetRowGroupLimitKey, 0))
		m.longRowGroups = limit > 0 && entry.File.Count()/int64(max(1, len(entry.File.SplitOffsets()))) > limit
	}
	return snapshot.File{Data: entry.File, SequenceNumber: entry.Sequence, FirstRowID: entry.File.FirstRowID(), Entry: entry, Applied: applied}, m, nil
}

// lacksOrder reports whether an order is declared that a writer's file is not known to have. Sorting it speeds up
// lookups, which [ReadCost] does not count.
func lacksOrder(e *snapshot.Entry, declared sortorder.Sorting) bool {
	id := e.File.SortOrderID()
	isSorted := id != nil && *id == declared.ID && *id != table.UnsortedSortOrderID
	return len(declared.Keys) > 0 && !isSorted && !isOutput(e)
}

// hasOwnRange reports whether a medium file overlaps none of the other medium and full-size files that writers have added to
// its partition. Many writers sort without recording it. Lookups already skip such files, and a merge could only widen them.
func (e *evaluator) hasOwnRange(entry *snapshot.Entry) bool {
	if e.options.hasWrongSize(entry) || e.sorting.Keys[0].Curve != nil {
		return false
	}
	if e.disjoint == nil {
		e.disjoint = make(map[*snapshot.Entry]bool)
		for _, data := range e.snapshot.ByPartition() {
			e.markDisjoint(slices.DeleteFunc(slices.Clone(data), func(entry *snapshot.Entry) bool {
				return len(entry.Ranges) == 0 || isOutput(entry) || e.options.hasWrongSize(entry)
			}))
		}
	}
	return e.disjoint[entry]
}

// markDisjoint marks the files whose range at most touches those of the others. A single file shows no order.
func (e *evaluator) markDisjoint(files []*snapshot.Entry) {
	slices.SortFunc(files, func(a, b *snapshot.Entry) int {
		return cmp.Or(cmp.Compare(a.Ranges[0].Low, b.Ranges[0].Low), cmp.Compare(a.Ranges[0].High, b.Ranges[0].High))
	})
	highest := ""
	for i, entry := range files {
		r := entry.Ranges[0]
		overlapsNext := i+1 < len(files) && files[i+1].Ranges[0].Low < r.High
		e.disjoint[entry] = len(files) > 1 && r.Low >= highest && !overlapsNext
		highest = max(highest, r.High)
	}
}

// closestDeleteRatio returns the ratio of deleted rows that came closest to its threshold, and that threshold.
func (e *evaluator) closestDeleteRatio() (ratio, threshold float64) {
	ratio, threshold = e.highestRatio, e.options.DeleteRatioThreshold
	if b := e.backlog; b != nil {
		ratio = max(ratio, b.highestRatio)
		if b.highestQuietRatio/quietDeleteRatio > ratio/threshold {
			return b.highestQuietRatio, quietDeleteRatio
		}
	}
	return ratio, threshold
}

// isCandidate reports whether a file is selected regardless of its overlap with others.
func (e *evaluator) isCandidate(entry *snapshot.Entry, m mark) bool {
	return e.options.RewriteAll || e.options.hasWrongSize(entry) || (m.small && m.lacksLayout) || m.tooManyDeletes || m.longRowGroups
}

func (e *evaluator) hasBacklog(entry *snapshot.Entry, applied snapshot.Applied) bool {
	if e.backlog == nil {
		e.backlog = findBacklog(e.snapshot, e.options, e.addedAt, e.ages)
	}
	return e.backlog.includes(entry, applied)
}

// wasWrittenRecently reports whether the partition of any of the files is younger than Options.MinPartitionIdle.
func (e *evaluator) wasWrittenRecently(tbl *table.Table, files []*snapshot.Entry) bool {
	if e.options.MinPartitionIdle == 0 {
		return false
	}
	if e.lastWrite == nil {
		e.lastWrite = e.snapshot.LastWrites(tbl)
	}
	return slices.ContainsFunc(files, func(entry *snapshot.Entry) bool {
		return e.options.Now.Sub(time.UnixMilli(e.lastWrite[entry.Scope()])) < e.options.MinPartitionIdle
	})
}

// maxFileRows exceeds the row count of any real file, and keeps sums of row counts from overflowing.
const maxFileRows = 1 << 40

// skipReason returns why f cannot be rewritten, or "", and the limitation behind that, if any.
func (e *evaluator) skipReason(f snapshot.File) (outcome.Limitation, string) {
	switch {
	case !support.IsReadableFormat(f.Data):
		return support.FileLimitation(f.Data), fmt.Sprintf("%s data files cannot be read", f.Data.FileFormat())
	case len(f.Data.KeyMetadata()) > 0:
		return outcome.LimitationEncryption, "encrypted data file"
	case f.Data.FileSizeBytes() < 0 || f.Data.Count() < 0 || f.Data.Count() > maxFileRows:
		return "", "its manifest entry has an impossible size or row count; run compactor check"
	case e.snapshot.IsDuplicate(f.Data.FilePath()):
		return "", reasonDuplicate
	case f.Entry.Borrowed:
		return "", "the deletes of the data file were not read"
	}

	if reason := e.specs.UnwritableReason(f.Entry.Spec()); reason != "" { // Removing the file rewrites its manifest.
		return "", reason
	}

	if deleteFile := e.snapshot.CrossPartitionDelete(f.Data.FilePath()); deleteFile != "" {
		return "", fmt.Sprintf("delete file %s references it from another partition: some readers apply it and some do not", deleteFile)
	}
	for _, d := range f.Applied.Entries() {
		if !support.IsReadableFormat(d.File) {
			return support.FileLimitation(d.File), fmt.Sprintf("%s delete files cannot be read", d.File.FileFormat())
		}
		if len(d.File.KeyMetadata()) > 0 {
			return outcome.LimitationEncryption, "encrypted delete file"
		}
	}
	return "", ""
}
