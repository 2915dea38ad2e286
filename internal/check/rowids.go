package check

import (
	"cmp"
	"context"
	"slices"
	"sort"

	"github.com/apache/iceberg-go"

	"compactor/internal/iceberg/manifest"
)

// idRange holds the row IDs from start up to, but not including, end.
type idRange struct{ start, end int64 }

// rowIDsOf returns the IDs that the rows of a data file inherit, and whether there are any.
func rowIDsOf(df iceberg.DataFile) (idRange, bool) {
	first := df.FirstRowID()
	if first == nil || df.ContentType() != iceberg.EntryContentData || df.Count() <= 0 {
		return idRange{}, false
	}
	return idRange{*first, *first + df.Count()}, true
}

// appendRowIDs joins adjacent ranges, so that most manifests need only one.
func appendRowIDs(ranges []idRange, df iceberg.DataFile) []idRange {
	ids, hasIDs := rowIDsOf(df)
	switch last := len(ranges) - 1; {
	case !hasIDs:
	case last >= 0 && ranges[last].end == ids.start:
		ranges[last].end = ids.end
	default:
		ranges = append(ranges, ids)
	}
	return ranges
}

// findOverlap returns the index of the first of the sorted and disjoint ranges that ends after the start of r,
// and whether it overlaps r.
func findOverlap(ranges []idRange, r idRange) (int, bool) {
	i := sort.Search(len(ranges), func(i int) bool { return ranges[i].end > r.start })
	return i, i < len(ranges) && ranges[i].start < r.end
}

// findOverlappingRowIDs finds the data files whose rows inherit the same IDs as those of an older file.
func findOverlappingRowIDs(ctx context.Context, src *source, manifests []*manifestResult) []Finding {
	// Find the IDs that are in more than one range of the manifests, as sorted and disjoint ranges.
	var all, shared []idRange
	for _, m := range manifests {
		all = append(all, m.rowIDs...)
	}
	slices.SortFunc(all, func(a, b idRange) int { return cmp.Compare(a.start, b.start) })

	var usedEnd, sharedEnd int64
	for _, r := range all {
		if overlap := (idRange{max(r.start, sharedEnd), min(r.end, usedEnd)}); overlap.start < overlap.end {
			shared = append(shared, overlap)
			sharedEnd = overlap.end
		}
		usedEnd = max(usedEnd, r.end)
	}
	if len(shared) == 0 {
		return nil
	}
	isShared := func(r idRange) bool {
		_, found := findOverlap(shared, r)
		return found
	}

	var files []liveEntry
	isInvolved := func(m *manifestResult) bool { return slices.ContainsFunc(m.rowIDs, isShared) }
	out := src.revisit(ctx, manifests, isInvolved, func(m *manifestResult, e liveEntry) {
		ids, hasIDs := rowIDsOf(e.file)
		if hasIDs && isShared(ids) && !storesRowIDs(e.file) && !m.hasWrongRecordCount() && src.coverage.stopReason() == nil {
			e.file = manifest.WithoutStatistics(e.file, e.file.Partition())
			files = append(files, e)
			src.coverage.findings.Add(1)
		}
	})
	slices.SortFunc(files, compareAge)

	var taken []idRange
	seen := map[string]bool{} // findDuplicates reports a second entry of a file.
	for _, e := range files {
		ids, _ := rowIDsOf(e.file)
		if i, isTaken := findOverlap(taken, ids); !isTaken {
			taken = slices.Insert(taken, i, ids)
		} else if !seen[IdentityOf(e.file)] {
			out = append(out, src.info.entrySubject(e).asRepairable().problem(OverlappingRowIDs,
				"its row IDs %d to %d overlap those of an older file, so change tracking confuses their rows", ids.start, ids.end-1))
		}
		seen[IdentityOf(e.file)] = true
	}
	return out
}

// storesRowIDs reports whether a file's metrics show that none of its rows inherits an ID.
func storesRowIDs(df iceberg.DataFile) bool {
	nulls, known := df.NullValueCounts()[iceberg.RowIDFieldID]
	return known && nulls == 0
}

// hasWrongRecordCount reports whether the ranges of the manifest are wrong for a reason that has its own finding.
func (m *manifestResult) hasWrongRecordCount() bool {
	return slices.ContainsFunc(m.findings, func(f Finding) bool { return f.Kind == WrongRecordCount })
}

// checkNextRowID finds a manifest with row IDs that the table will assign again.
func checkNextRowID(t *tableInfo, m *manifestResult) []Finding {
	var end int64
	for _, ids := range m.rowIDs {
		end = max(end, ids.end)
	}
	next := t.tbl.Metadata().NextRowID()
	if end <= next || m.hasWrongRecordCount() {
		return nil
	}

	subject := t.manifestSubject(m).asRepairable()
	subject.Actual = &end
	return []Finding{subject.problem(OverlappingRowIDs, "its row IDs extend to %d, but the table assigns new rows the IDs from %d", end-1, next)}
}
