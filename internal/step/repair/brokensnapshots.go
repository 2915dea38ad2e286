package repair

import (
	"context"
	"fmt"
	"slices"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/check"
	"compactor/internal/iceberg/branchview"
	"compactor/internal/iceberg/history"
	"compactor/internal/result"
	"compactor/internal/tablename"
)

// BrokenSnapshots returns the snapshots to expire after a repair of the branch that tbl presents. reload
// loads the table. If the repair is only planned, rep stands in for its commit. It only reads.
//
// A snapshot whose files cannot be determined stops expiration and orphan removal. The snapshots before
// files were put back have DELETED entries for them, on which Iceberg Java's incremental cleanup would act.
// Ancestors of both kinds expire too, because that cleanup takes detached snapshots for commits that
// were rolled back, and deletes the files that they added.
func BrokenSnapshots(ctx context.Context, tbl *table.Table, reload func(context.Context) (*table.Table, error), rep *result.Repair, o Options) ([]table.Snapshot, error) {
	current, err := reload(ctx)
	if err != nil {
		return nil, err
	}
	checkOptions := o.checkOptions(reload)
	checkOptions.AllSnapshots, checkOptions.ReadData = true, 0
	checked, err := check.Table(ctx, current, checkOptions)
	if err != nil {
		return nil, fmt.Errorf("check the snapshots of %s: %w", tablename.Of(tbl), err)
	}

	meta, broken := current.Metadata(), history.IDSet(checked.Unreadable)
	for _, s := range meta.Snapshots() {
		if s.ParentSnapshotID != nil && s.Summary != nil && s.Summary.Properties[summaryPrefix+keyFilesPutBack] != "" {
			broken[*s.ParentSnapshotID] = true
		}
	}

	keep := map[int64]bool{}
	for name, ref := range meta.Refs() {
		head := ref.SnapshotID
		switch isPlanned := rep.DryRun && name == branchview.Name(tbl); {
		case isPlanned && rep.RolledBackTo != nil:
			head = *rep.RolledBackTo
		case isPlanned && rep.Operation != "":
			broken[head] = broken[head] || rep.FilesPutBack > 0
		default:
			keep[head] = true
		}
		for s := range history.Ancestry(meta, meta.SnapshotByID(head)) {
			if broken[s.SnapshotID] {
				break
			}
			keep[s.SnapshotID] = true
		}
	}

	expires := map[int64]bool{}
	for _, start := range meta.Snapshots() {
		for s := range history.Ancestry(meta, &start) {
			if !broken[start.SnapshotID] || keep[s.SnapshotID] || expires[s.SnapshotID] {
				break
			}
			expires[s.SnapshotID] = true
		}
	}
	return slices.DeleteFunc(slices.Clone(meta.Snapshots()), func(s table.Snapshot) bool { return !expires[s.SnapshotID] }), nil
}
