package commit

import (
	"slices"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/branchview"
	"compactor/internal/iceberg/history"
	"compactor/internal/iceberg/manifest"
)

// A follower is a branch that a commit to main takes along, so that a job can still publish it; see history.Followers.

// PreviewFollowers adds to the result of a dry run the branches that a commit to tbl would move if it changes no rows.
func (c *Committer) PreviewFollowers(tbl *table.Table) {
	c.Result.AddMovedBranches(manifest.Followers(tbl))
}

// followers returns the branches that req moves besides its own.
func (req Request) followers() (names []string) {
	for _, u := range req.staged.Updates {
		if name := movedRef(u); name != "" && name != branchview.Name(req.base) {
			names = append(names, name)
		}
	}
	return names
}

// movedRef returns the name of the ref that u sets, or "" for any other update.
func movedRef(u table.Update) string {
	var body struct {
		Ref string `json:"ref-name"`
	}
	if u.Action() != table.UpdateSetSnapshotRef || decodeAsJSON(u, &body) != nil { // checkUpdates rejects such an update.
		return ""
	}
	return body.Ref
}

// overtakenFollower returns a follower of req that points at another snapshot in current, or "". The request asserts the
// old snapshot, so it can never apply. A dropped follower does not count, because it could be created again.
func (req Request) overtakenFollower(current *table.Table) string {
	for _, name := range req.followers() {
		if head := current.SnapshotByName(name); head != nil && head.SnapshotID != req.base.CurrentSnapshot().SnapshotID {
			return name
		}
	}
	return ""
}

// mayHaveFollowers reports whether tbl is on main, and a branch that is created at its head would be a follower, or one
// already is.
func mayHaveFollowers(tbl *table.Table) bool {
	return branchview.Name(tbl) == table.MainBranch && (history.ExpectsPublishing(tbl.Metadata()) || len(manifest.Followers(tbl)) > 0)
}

// haveSameRefs reports whether the branch and its followers are the same in two versions of a table, with the same
// snapshots and retention settings. The same must hold for the branches in moved.
func haveSameRefs(before, after *table.Table, moved []string) bool {
	followers := manifest.Followers(before)
	if !slices.Equal(followers, manifest.Followers(after)) {
		return false
	}
	for _, name := range slices.Concat(followers, moved, []string{branchview.Name(before)}) {
		ref := branchview.Metadata(before.Metadata(), name).Ref()
		if !ref.Equals(branchview.Metadata(after.Metadata(), name).Ref()) {
			return false
		}
	}
	return true
}
