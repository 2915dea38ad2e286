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

// evaluator examines the data files of a snapshot one at a time. It decides whether a file has a reason to be
// rewritten, such as its size or its deletes, and whether anything prevents the rewrite.
type evaluator struct {
	snapshot   *snapshot.Snapshot
	options    Options
	sorting    sortorder.Sorting
	specs      manifest.Specs
	schema     *iceberg.Schema
	properties iceberg.Properties
	addedAt    func(*snapshot.Entry) time.Time // estimates when a file was added to the table
	ages       *fileAges
	commits    map[int64]*table.Snapshot // the retained snapshots, by ID
	foreign    map[string]string         // see Request.Foreign

	highestRatio float64 // the highest ratio of deleted rows in any file that was evaluated

	// The remaining fields are computed on first use.

	// backlog has the files to rewrite because of deletes that they share, or because of the lower thresholds for quiet
	// partitions and old files.
	backlog *backlog
	// lastWrite has the time of the last write to each partition, in Unix milliseconds, by Entry.Scope.
	lastWrite map[string]int64
	// disjoint is true for a file whose range of sort keys overlaps that of no other medium or full-size file that
	// writers have added to its partition. Such a file seems sorted already, so it is not rewritten just to sort it.
	disjoint map[*snapshot.Entry]bool
	// hasEqualityMatch is the snapshot's EqualityMatcher.
	hasEqualityMatch func(*snapshot.Entry) bool
	// unusableDeletes finds the delete files for which deleteSkipReason has a reason.
	unusableDeletes *snapshot.DeleteFilter
}

// evaluate returns a data file with the deletes that apply to it, and a mark that records any reasons to rewrite it. It
// fails only if the file's deletes contradict each other.
func (e *evaluator) evaluate(entry *snapshot.Entry) (snapshot.File, mark, error) {
	applied, err := e.snapshot.Deletes.ForFile(entry)
	if err != nil {
		return snapshot.File{}, mark{}, err
	}

	o := e.options
	size := entry.File.FileSizeBytes()
	load := e.snapshot.DeleteLoad(entry, applied)
	deleteRatio := Ratio(load.Rows, entry.File.Count())
	m := mark{liveBytes: size - int64(float64(size)*deleteRatio), small: size < o.MinFileSize, large: o.isOversized(entry.File)}

	// Apply the rules for deletes. The rule for old files comes last, because agedDeletes means that no other rule
	// applies.
	e.highestRatio = max(e.highestRatio, deleteRatio)
	tooMany := o.DeleteFileThreshold > 0 && load.Files >= o.DeleteFileThreshold
	backlog := load.Files > 0 && e.hasBacklog(entry, load)
	reachesRatio := load.Rows > 0 && deleteRatio >= o.DeleteRatioThreshold
	m.isSwept = e.needsSweep(entry, applied)
	m.tooManyDeletes = tooMany || backlog || reachesRatio || m.isSwept
	if !m.tooManyDeletes && load.Files > 0 {
		m.agedDeletes = e.backlog.includesForAge(entry, deleteRatio) // hasBacklog has set the backlog.
		m.tooManyDeletes = m.agedDeletes
	}

	m.lacksLayout = m.small && lacksOrder(entry, e.sorting) && !e.hasOwnRange(entry)

	// ColdFront writes files without applying its sort key or the row group limit, and leaves both to compaction. Our
	// outputs have both, so no file is rewritten twice for its layout. A file without split offsets counts as one row
	// group.
	if e.properties[property.ColdFrontSortKey] != "" && !isOutput(entry) {
		m.lacksLayout = true
		limit := int64(e.properties.GetInt(table.ParquetRowGroupLimitKey, 0))
		m.longRowGroups = limit > 0 && entry.File.Count()/int64(max(1, len(entry.File.SplitOffsets()))) > limit
	}
	return snapshot.File{Data: entry.File, SequenceNumber: entry.Sequence, FirstRowID: entry.File.FirstRowID(), Entry: entry, Applied: applied}, m, nil
}

// lacksOrder reports whether the data file e may lack the sort or clustering order that the table or the options
// declare. It is false if no order is declared, if e records the order's ID, or if compactor wrote e.
//
// Sorting such a file speeds up lookups. [ReadCost] does not count that gain, because it knows only full scans.
func lacksOrder(e *snapshot.Entry, declared sortorder.Sorting) bool {
	id := e.File.SortOrderID()
	isSorted := id != nil && *id == declared.ID && *id != table.UnsortedSortOrderID
	return len(declared.Keys) > 0 && !isSorted && !isOutput(e)
}

// hasOwnRange reports whether a medium file seems to be sorted already, because no comparable file overlaps its range
// of sort keys. Comparable files are the other medium and full-size files that writers have added to its partition. The
// result is always false in a clustered table, and for a file whose size alone is a reason to rewrite it.
//
// Many writers sort without recording the sort order. Lookups already skip such files, and a merge could only widen
// their ranges.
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

// markDisjoint records in e.disjoint, for each of the files of one partition, whether its range of sort keys overlaps
// no other file's range. Ranges that share only an endpoint do not overlap: 1-10 and 10-20 are disjoint, but 1-10 and
// 5-20 are not. It reorders files.
//
// A disjoint range is evidence that the writer sorted the data, so the planner does not rewrite the file just to sort
// it. A single file is never recorded as disjoint: it overlaps nothing whether or not it is sorted.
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

// closestDeleteRatio returns the ratio of deleted rows that came closest to causing a rewrite, and the threshold that
// it was compared with. Quiet partitions have a lower threshold than others. The explanation of an empty plan shows
// both numbers.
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

// isCandidate reports whether a data file has a reason of its own to be rewritten: its size, its layout, its deletes or
// Options.RewriteAll. m is the result of evaluate for the file. Other files can still be selected because they overlap.
func (e *evaluator) isCandidate(entry *snapshot.Entry, m mark) bool {
	return e.options.RewriteAll || e.options.hasWrongSize(entry) || (m.small && m.lacksLayout) || m.tooManyDeletes || m.longRowGroups
}

// hasBacklog reports whether a data file should be rewritten because of deletes that it shares with other files, or
// because it has enough deleted rows for a quiet partition. The first call computes e.backlog for the whole snapshot.
func (e *evaluator) hasBacklog(entry *snapshot.Entry, load snapshot.DeleteLoad) bool {
	if e.backlog == nil {
		e.backlog = findBacklog(e.snapshot, e.options, e.addedAt, e.ages)
	}
	return e.backlog.includes(entry, load)
}

// wasWrittenRecently reports whether any of the files is in a partition that was written to within
// Options.MinPartitionIdle. It is always false if that option is 0.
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

// skipReason returns a message that explains why f cannot be rewritten, or "" if it can. The Limitation is set if the
// cause is a feature that compactor does not support, such as ORC or encryption.
func (e *evaluator) skipReason(f snapshot.File) (outcome.Limitation, string) {
	switch {
	case e.foreign[f.Data.FilePath()] != "":
		return outcome.LimitationSharedLocation, "it is in the directory of " + e.foreign[f.Data.FilePath()] + ", whose rows are copied only if expire.locations lists it"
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

	if e.unusableDeletes == nil {
		e.unusableDeletes = snapshot.NewDeleteFilter(func(d *snapshot.Entry) bool {
			_, reason := e.deleteSkipReason(d)
			return reason != ""
		})
	}
	if d := e.unusableDeletes.First(f.Applied); d != nil {
		return e.deleteSkipReason(d)
	}
	return "", ""
}

// deleteSkipReason is like skipReason, for all data files to which the delete file d applies.
func (e *evaluator) deleteSkipReason(d *snapshot.Entry) (outcome.Limitation, string) {
	switch host := e.foreign[d.Path()]; {
	case host != "":
		return outcome.LimitationSharedLocation, "one of its delete files is in the directory of " + host
	case !support.IsReadableFormat(d.File):
		return support.FileLimitation(d.File), fmt.Sprintf("%s delete files cannot be read", d.File.FileFormat())
	case len(d.File.KeyMetadata()) > 0:
		return outcome.LimitationEncryption, "encrypted delete file"
	default:
		return "", ""
	}
}
