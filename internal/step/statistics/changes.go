package statistics

import (
	"context"
	"slices"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/commit"
	"compactor/internal/iceberg/history"
)

// singleUpdate is a commit.Prepared that writes no file and commits one metadata update.
type singleUpdate struct {
	isNeeded func(*table.Table) bool // reports whether this version of the table still needs the update
	update   table.Update
	change   commit.Change
}

func (u singleUpdate) Rebase(_ context.Context, tbl *table.Table) error {
	if !u.isNeeded(tbl) {
		return commit.ErrNothingToCommit
	}
	return nil
}

func (u singleUpdate) Stage(_ context.Context, tbl *table.Table) (table.TableCommit, commit.Change, error) {
	return commit.MetadataUpdates(tbl, u.update), u.change, nil
}

func (singleUpdate) Committed(int64)          {}
func (singleUpdate) Unused([]string) []string { return nil }

// setChange is the commit.Change that attaches new statistics files. path is the location of any one of those files: if
// the table references it, the commit was applied.
type setChange struct{ path string }

func (setChange) Allows(action string) bool {
	return action == table.UpdateSetStatistics || action == table.UpdateSetPartitionStatistics
}

func (setChange) KeptFiles() string { return "the statistics file is kept" }

func (c setChange) IsApplied(_ context.Context, _ commit.Request, current *table.Table) (bool, int64, error) {
	files := history.StatisticsFiles(current.Metadata())
	return slices.ContainsFunc(files, func(f history.StatisticsFile) bool { return f.Path == c.path }), 0, nil
}

// removeChange is the commit.Change that detaches a statistics file from a snapshot.
type removeChange struct {
	snapshotID int64
	path       string
}

func (removeChange) Allows(action string) bool { return action == table.UpdateRemoveStatistics }
func (removeChange) KeptFiles() string         { return "the statistics files are kept" }

func (c removeChange) IsApplied(_ context.Context, _ commit.Request, current *table.Table) (bool, int64, error) {
	return storedStatisticsPath(current, c.snapshotID) != c.path, 0, nil
}
