package steptest

import (
	"maps"
	"slices"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/branchview"
	"compactor/internal/iceberg/history"
	"compactor/internal/testing/tabletest"
)

// AuditBranch is the branch that tests use besides main.
const AuditBranch = "audit"

// AppendToBranch appends three rows to a branch.
func (f *Fixture) AppendToBranch(branch string, firstID int) {
	tabletest.AppendToBranch(f.T, f.Load(), branch, tabletest.SequentialRows(firstID, 3))
}

// LoadAudit is like Load for AuditBranch.
func (f *Fixture) LoadAudit() *table.Table { return branchview.Table(f.Load(), AuditBranch) }

// PointRef points a ref at the snapshot of another, and clears its retention settings.
func (f *Fixture) PointRef(name string, kind table.RefType, at string) {
	f.CommitUpdates(table.NewSetSnapshotRefUpdate(name, f.Load().SnapshotByName(at).SnapshotID, kind, 0, 0, 0))
}

// RowsOfRefs returns the name and the rows of each ref.
func (f *Fixture) RowsOfRefs() (rows []string) {
	tbl := f.Load()
	for _, name := range slices.Sorted(maps.Keys(maps.Collect(tbl.Metadata().Refs()))) {
		rows = slices.Concat(rows, []string{name}, tabletest.Rows(f.T, branchview.Table(tbl, name)))
	}
	return rows
}

// BranchInvariants returns what a commit to the branch must not change.
func (f *Fixture) BranchInvariants() []any {
	tbl, settings := f.Load(), f.LoadAudit().Metadata().Ref()
	settings.SnapshotID = 0
	return []any{f.RowsOfRefs(), settings, history.Head(tbl), slices.Collect(tbl.Metadata().SnapshotLogs())}
}
