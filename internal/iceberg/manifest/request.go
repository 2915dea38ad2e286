package manifest

import (
	"slices"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/branchview"
	"compactor/internal/iceberg/history"
)

// NewRequest returns the request that adds snapshots to the branch of tbl, in order. If history.TakesFollowers holds for all, the
// request also moves the branch's Followers to the last one, whose summary it changes to name them.
func NewRequest(tbl *table.Table, snapshots ...*table.Snapshot) table.TableCommit {
	var followers []string
	if !slices.ContainsFunc(snapshots, func(s *table.Snapshot) bool { return !history.TakesFollowers(s) }) {
		followers = Followers(tbl)
	}
	return newRequest(tbl, followers, snapshots...)
}

// newRequest is like NewRequest, but moves the given branches, whatever the snapshots change.
func newRequest(tbl *table.Table, followers []string, snapshots ...*table.Snapshot) table.TableCommit {
	last := snapshots[len(snapshots)-1]
	history.SetMovedBranches(last.Summary.Properties, followers)

	// Like a transaction of Iceberg Java, the request moves the branch after each snapshot.
	var updates []table.Update
	for _, s := range snapshots[:len(snapshots)-1] {
		updates = append(updates, table.NewAddSnapshotUpdate(s), moveBranch(tbl, s.SnapshotID))
	}
	req := MoveBranches(tbl, followers, last.SnapshotID)
	req.Updates = slices.Concat(updates, []table.Update{table.NewAddSnapshotUpdate(last)}, req.Updates)
	return req
}

// Followers returns the other branches that a commit to the branch of tbl takes along if it changes no rows; see
// [history.Followers]. Only main has any.
func Followers(tbl *table.Table) []string {
	if branchview.Name(tbl) != table.MainBranch {
		return nil
	}
	return history.Followers(tbl.Metadata())
}

// MoveBranches returns the request that points the branch of tbl and the branches named in followers at a snapshot. It
// asserts that all of them still point at the current snapshot of tbl, and preserves their retention settings.
func MoveBranches(tbl *table.Table, followers []string, snapshotID int64) table.TableCommit {
	req := table.TableCommit{Identifier: tbl.Identifier(), Requirements: []table.Requirement{table.AssertTableUUID(tbl.Metadata().TableUUID())}}
	for _, name := range slices.Concat([]string{branchview.Name(tbl)}, followers) {
		req.Requirements = append(req.Requirements, table.AssertRefSnapshotID(name, history.Head(tbl)))
		req.Updates = append(req.Updates, moveBranch(branchview.Table(tbl, name), snapshotID))
	}
	return req
}

// moveBranch returns the update that points the branch of tbl at a snapshot, and preserves its retention settings.
func moveBranch(tbl *table.Table, snapshotID int64) table.Update {
	ref := tbl.Metadata().Ref()
	return table.NewSetSnapshotRefUpdate(branchview.Name(tbl), snapshotID, table.BranchRef,
		valueOrZero(ref.MaxRefAgeMs), valueOrZero(ref.MaxSnapshotAgeMs), valueOrZero(ref.MinSnapshotsToKeep))
}
