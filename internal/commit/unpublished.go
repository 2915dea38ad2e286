package commit

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/bookmark"
	"compactor/internal/iceberg/branchview"
	"compactor/internal/iceberg/history"
	"compactor/internal/outcome"
	"compactor/internal/textfmt"
)

// checkPublished is CheckPublished if Config.WaitsForPublish is set. The commits of watchLateDeletes are exempt, because
// no later run could make up for them.
func (c *Committer) checkPublished(tbl *table.Table) error {
	if !c.cfg.WaitsForPublish || c.isWatchingLateDeletes {
		return nil
	}
	return CheckPublished(tbl, c.cfg.SummaryKeys)
}

// CheckPublished returns ErrSkipped, with outcome.LimitationUnpublishedBranch, if a commit to main would make a
// write-audit-publish job fail, because the job has a branch or a staged snapshot that is not published yet. It returns
// nil if tbl is a view of another branch, or has no snapshot. keys tells which summary keys of a staged append are
// bookmarks.
func CheckPublished(tbl *table.Table, keys bookmark.Keys) error {
	if tbl.CurrentSnapshot() == nil || branchview.Name(tbl) != table.MainBranch {
		return nil
	}

	reason := cmp.Or(unpublishedBranch(tbl.Metadata()), unpublishedSnapshot(tbl.Metadata(), keys))
	if reason == "" {
		return nil
	}
	return outcome.WithLimitation(outcome.LimitationUnpublishedBranch, fmt.Errorf("%s: %w", reason, outcome.ErrSkipped))
}

// unpublishedBranch returns the reason to wait for a branch that is ahead of main, or "". Any commit to main would keep
// a job from publishing that branch with a fast-forward. There are two kinds:
//
//   - A branch with writes that main lacks. The wait ends history.MaxJobDuration after the first of those writes, so
//     neither an abandoned nor a permanent branch stops maintenance.
//   - A branch that gets published, and that only compactor's own commits have put ahead. The wait lasts until the next
//     publish, however rarely the job runs.
func unpublishedBranch(meta table.Metadata) string {
	const wait = "branch %[1]q is ahead of main, and could not be published after a commit; waiting until it is published or dropped%[2]s; " +
		"if your jobs reuse the branch without replacing it, set the table property compactor.branch=%[1]s to compact it instead"
	main := sync.OnceValue(func() history.Mainline { return history.NewMainline(meta) }) // Most tables have no other branch.
	refs := maps.Collect(meta.Refs())
	for _, name := range slices.Sorted(maps.Keys(refs)) {
		if name == table.MainBranch || refs[name].SnapshotRefType != table.BranchRef {
			continue
		}

		// Only the commits of other writers count as writes, not those of compactor.
		ahead, _ := main().Ahead(meta.SnapshotByID(refs[name].SnapshotID))
		switch first := slices.IndexFunc(ahead, func(s *table.Snapshot) bool { return history.StepOf(s) == "" }); {
		case first >= 0 && time.Now().Before(publishDeadline(ahead[first])):
			return fmt.Sprintf(wait, name, ", or until "+textfmt.Time(publishDeadline(ahead[first])))
		case first < 0 && len(ahead) > 0 && history.IsPublished(meta, name):
			return fmt.Sprintf(wait, name, "")
		}
	}
	return ""
}

// publishDeadline returns the time at which an unpublished snapshot counts as abandoned, and no longer postpones
// maintenance.
func publishDeadline(write *table.Snapshot) time.Time {
	return time.UnixMilli(write.TimestampMs).Add(history.MaxJobDuration).UTC()
}
