package check

import (
	"context"
	"slices"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/history"
	"compactor/internal/records"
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
	// IsHeld means that a tag or another branch keeps snapshots from before files were put back.
	IsHeld bool
}

// FindBrokenHistory selects the snapshots to expire, given the snapshots whose files cannot be determined. It keeps
// the heads of refs, and the whole ancestry of brokenBranches, which may be their only way back. It reads nothing.
//
// The snapshot that removed a file before it was put back has a DELETED entry for it, on which Iceberg Java's
// incremental cleanup would act. No snapshot may be left detached, because that cleanup takes such snapshots for
// commits that were rolled back, and deletes the files that they added.
func FindBrokenHistory(meta table.Metadata, unreadable []int64, brokenBranches []string) BrokenHistory {
	required, all := history.IDSet(unreadable), history.IDSet(unreadable)
	reachable := map[int64]bool{}
	var putBackMs int64
	for _, ref := range meta.Refs() {
		isEarlier := false
		for s := range history.Ancestry(meta, meta.SnapshotByID(ref.SnapshotID)) {
			reachable[s.SnapshotID] = true
			if isEarlier {
				all[s.SnapshotID] = true
				required[s.SnapshotID] = required[s.SnapshotID] || history.MayRemoveFiles(s) || s.Summary.Operation == table.OpReplace
			}
			if summaryValue(s, KeyFilesPutBack) != "" {
				isEarlier = true
				putBackMs = max(putBackMs, s.TimestampMs)
			}
		}
	}

	var earlier []table.Snapshot
	for _, s := range meta.Snapshots() {
		if isStaged := summaryValue(&s, "wap.id") != ""; s.TimestampMs >= putBackMs || isStaged {
			continue
		}
		earlier = append(earlier, s)
		if !reachable[s.SnapshotID] {
			required[s.SnapshotID] = true
			all[s.SnapshotID] = true
		}
	}

	h := BrokenHistory{Required: withAncestors(meta, required, brokenBranches), All: withAncestors(meta, all, brokenBranches)}
	h.IsHeld = slices.ContainsFunc(history.Without(earlier, history.IDs(h.All)), func(s table.Snapshot) bool { return summaryValue(&s, KeyFilesPutBack) == "" })
	return h
}

// withAncestors returns the selected snapshots and their ancestors, except those that refs need.
func withAncestors(meta table.Metadata, selected map[int64]bool, brokenBranches []string) []table.Snapshot {
	keep := map[int64]bool{}
	for name, ref := range meta.Refs() {
		keep[ref.SnapshotID] = true
		for s := range history.Ancestry(meta, meta.SnapshotByID(ref.SnapshotID)) {
			if selected[s.SnapshotID] && s.SnapshotID != ref.SnapshotID && !slices.Contains(brokenBranches, name) {
				break
			}
			keep[s.SnapshotID] = true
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

// checkUnfinishedRepair reports a repair that has fixed a branch, but has not expired the broken history.
func checkUnfinishedRepair(ctx context.Context, src *source, latest *table.Table, o Options) []Finding {
	subject := Finding{FileType: MetadataFile, File: latest.MetadataLocation()}
	if dangerous := FindBrokenHistory(latest.Metadata(), nil, nil).Required; len(dangerous) > 0 {
		return []Finding{subject.problem(UnfinishedRepair, "a repair has put files back, but not expired %s; until it has, "+
			"another engine's expiration can delete live files", textfmt.Count(len(dangerous), "earlier snapshot")).asRepairable()}
	}

	// The record only says where to look. The operator may have restored the files since.
	var recorded []int64
	if err := records.Open(src.files, latest.Location(), records.Repair).Read(ctx, &recorded); err != nil {
		src.coverage.skip("the record of an unfinished repair: " + err.Error())
	}
	isRecorded := history.IDSet(recorded)
	for _, s := range slices.Backward(FindBrokenHistory(latest.Metadata(), recorded, nil).Required) {
		if !isRecorded[s.SnapshotID] {
			continue
		}
		findings, err := Metadata(ctx, latest, &s, nil, o.Memory)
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
