package commit

import (
	"fmt"
	"slices"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/history"
	"compactor/internal/iceberg/manifest"
	"compactor/internal/outcome"
	"compactor/internal/tablename"
)

// BranchesToMove returns the other branches that move with a commit to tbl that changes rows. It fails with ErrSkipped if
// a compaction would move a branch that Config.MayMoveBranch does not permit. A published branch that stays behind can
// never be published again, but the rows of a backup must not change. Only the operator knows which kind a branch is.
func (c *Committer) BranchesToMove(tbl *table.Table) ([]string, error) {
	permitted := c.permittedBranches(tbl)
	for _, name := range manifest.Followers(tbl) {
		if !slices.Contains(permitted, name) {
			return nil, fmt.Errorf("branch %s moves with main, so its rows would change too; if your jobs publish it, add it to ttl.move_branches; "+
				"if it is a backup, replace it with a tag: %w", tablename.Escape(name), outcome.ErrSkipped)
		}
	}
	return permitted, nil
}

// permittedBranches returns the branches at the head of main that Config.MayMoveBranch permits.
func (c *Committer) permittedBranches(tbl *table.Table) (names []string) {
	if c.cfg.MayMoveBranch == nil {
		return nil
	}
	for _, name := range history.LevelBranches(tbl.Metadata()) {
		if c.cfg.MayMoveBranch(name) {
			names = append(names, name)
		}
	}
	return names
}
