package undrop

import (
	"fmt"
	"slices"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/history"
	"compactor/internal/iceberg/manifest"
	"compactor/internal/outcome"
	"compactor/internal/tablename"
)

// branchesMovedByDrops returns the branches that have lost rows together with main. The policy that permitted it may be gone.
func branchesMovedByDrops(tbl *table.Table) (names []string) {
	for s := range history.Ancestry(tbl.Metadata(), tbl.CurrentSnapshot()) {
		if history.DropsPartitions(s) {
			names = append(names, history.MovedBranches(s)...)
		}
	}
	return names
}

// admitBranches returns the other branches that a commit to tbl moves. It fails if a published branch may not move: that
// branch could never be published again, but it may also be a backup, whose rows must not change.
func (u *undo) admitBranches(tbl *table.Table) ([]string, error) {
	mayMove := u.committer.Config().MoveBranches
	for _, name := range manifest.Followers(tbl) {
		if !slices.Contains(mayMove, name) {
			return nil, outcome.Mark(outcome.ErrSkipped, fmt.Errorf("branch %s moves with main, and would get the rows too; if your jobs publish it, "+
				"add it to ttl.move_branches; if it is a backup, replace it with a tag", tablename.Escape(name)))
		}
	}
	return slices.DeleteFunc(history.LevelBranches(tbl.Metadata()), func(name string) bool { return !slices.Contains(mayMove, name) }), nil
}
