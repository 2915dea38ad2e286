package check

import (
	"context"
	"maps"
	"slices"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/history"
	"compactor/internal/store/records"
	"compactor/internal/textfmt"
)

// KeyFilesPutBack is the summary key of a repair that has added the inputs of a rewrite to the table again.
const KeyFilesPutBack = "compactor.repair.files-put-back"

// BrokenHistory holds the snapshots that a repair expires in its second commit, in the order of the metadata.
type BrokenHistory struct {
	// Required must expire. Each of them stops expiration and orphan removal, or can make another engine's
	// expiration delete live files.
	Required []table.Snapshot
	// All also has the other snapshots before files were put back, which merely lack the lost file.
	All []table.Snapshot
	// DetachesRef means that a tag or another branch is behind the gap that expiring All leaves.
	DetachesRef bool
}

// Damage is what a check of all snapshots has found. See Report.
type Damage struct {
	Unreadable, BehindGap []int64
	// BrokenBranches keep their whole ancestry, which may be their only way back.
	BrokenBranches []string
}

// FindBrokenHistory selects the snapshots to expire. A ref keeps its head, and its ancestors down to the first one
// that is unreadable or precedes a repair that has put files back on this ref. It reads nothing.
//
// The snapshot that removed a file before it was put back has a DELETED entry for it, on which Iceberg Java's
// incremental cleanup would act. The ancestors of an expired snapshot expire too, because that cleanup takes
// them for commits that were rolled back, and deletes the files that they added.
func FindBrokenHistory(meta table.Metadata, d Damage) BrokenHistory {
	hasDeletedEntries := func(s *table.Snapshot) bool {
		return history.MayRemoveFiles(s) || s.Summary.Operation == table.OpReplace
	}
	h := BrokenHistory{Required: selectBroken(meta, d, hasDeletedEntries), All: selectBroken(meta, d, func(*table.Snapshot) bool { return true })}

	expires := history.IDSet(history.IDs(h.All))
	detached := detachedSnapshots(meta)
	h.DetachesRef = slices.ContainsFunc(h.All, func(s table.Snapshot) bool {
		parent := s.ParentSnapshotID
		return !detached[s.SnapshotID] && parent != nil && !expires[*parent] && meta.SnapshotByID(*parent) != nil
	})
	return h
}

// selectBroken implements FindBrokenHistory. mustExpire selects among the snapshots before files were put back.
func selectBroken(meta table.Metadata, d Damage, mustExpire func(*table.Snapshot) bool) []table.Snapshot {
	unreadable := history.IDSet(d.Unreadable)
	selected := history.IDSet(d.Unreadable)
	keep := map[int64]bool{}
	type position struct {
		id             int64
		isBeforeRepair bool
	}
	passed := map[position]bool{}
	for name, ref := range meta.Refs() {
		isBeforeRepair := false
		for s := range history.Ancestry(meta, meta.SnapshotByID(ref.SnapshotID)) {
			// Refs that share their history would all find the same in it.
			mayExpire := s.SnapshotID != ref.SnapshotID && !slices.Contains(d.BrokenBranches, name)
			if at := (position{s.SnapshotID, isBeforeRepair}); mayExpire {
				if passed[at] {
					break
				}
				passed[at] = true
			}

			isBroken := unreadable[s.SnapshotID] || (isBeforeRepair && mustExpire(s))
			if isBroken && mayExpire {
				selected[s.SnapshotID] = true
				break
			}
			keep[s.SnapshotID] = true
			isBeforeRepair = isBeforeRepair || history.Summary(s).Properties[KeyFilesPutBack] != ""
		}
		if isBeforeRepair {
			maps.Copy(selected, history.IDSet(d.BehindGap))
		}
	}

	expires := map[int64]bool{}
	for _, start := range meta.Snapshots() {
		if !selected[start.SnapshotID] {
			continue
		}
		for s := range history.Ancestry(meta, &start) {
			if keep[s.SnapshotID] || expires[s.SnapshotID] {
				break
			}
			expires[s.SnapshotID] = true
		}
	}
	return slices.DeleteFunc(slices.Clone(meta.Snapshots()), func(s table.Snapshot) bool { return !expires[s.SnapshotID] })
}

// checkHistory returns the most urgent reason to expire snapshots of a table whose branches are intact.
func checkHistory(ctx context.Context, src *source, latest *table.Table, behindGap []int64, o Options) []Finding {
	if findings := checkPutBack(latest, behindGap); len(findings) > 0 {
		return findings
	}
	return append(checkRepairRecord(ctx, src, latest, o), checkHistoryGap(latest, behindGap)...)
}

// checkPutBack reports a repair that has put files back, but has not expired the snapshots that endanger them.
func checkPutBack(tbl *table.Table, behindGap []int64) []Finding {
	if !slices.ContainsFunc(tbl.Metadata().Snapshots(), func(s table.Snapshot) bool { return history.Summary(&s).Properties[KeyFilesPutBack] != "" }) {
		return nil
	}
	if dangerous := FindBrokenHistory(tbl.Metadata(), Damage{BehindGap: behindGap}).Required; len(dangerous) > 0 {
		subject := Finding{FileType: MetadataFile, File: tbl.MetadataLocation()}
		return []Finding{subject.problem(UnfinishedRepair, "a repair has put files back, but not expired %s; until it has, "+
			"another engine's expiration can delete live files", textfmt.Count(len(dangerous), "earlier snapshot")).asRepairable()}
	}
	return nil
}

// checkRepairRecord reports a repair that has fixed a branch, but has not expired the unreadable snapshots.
func checkRepairRecord(ctx context.Context, src *source, latest *table.Table, o Options) []Finding {
	subject := Finding{FileType: MetadataFile, File: latest.MetadataLocation()}

	// The record only says where to look. The operator may have restored the files since.
	var recorded []int64
	if err := records.Open(src.files, latest.Location(), records.Repair).Read(ctx, &recorded); err != nil {
		src.coverage.skip("the record of an unfinished repair: " + err.Error())
	}
	if len(recorded) == 0 {
		return nil
	}

	checker := NewMetadataChecker(latest)
	isRecorded := history.IDSet(recorded)
	for _, s := range slices.Backward(FindBrokenHistory(latest.Metadata(), Damage{Unreadable: recorded}).Required) {
		if !isRecorded[s.SnapshotID] {
			continue
		}
		findings, err := checker.Check(ctx, &s, nil, o.Memory)
		switch {
		case err != nil:
			return []Finding{subject.unchecked(err)}
		case slices.ContainsFunc(findings, Finding.HidesFiles):
			return []Finding{subject.problem(UnfinishedRepair, "a repair has not expired the unreadable snapshot %d, "+
				"which stops expiration and orphan removal", s.SnapshotID).asRepairable()}
		}
	}
	return nil
}
