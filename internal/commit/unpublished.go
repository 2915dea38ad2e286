package commit

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/branchview"
	"compactor/internal/iceberg/history"
	"compactor/internal/iceberg/property"
	"compactor/internal/outcome"
)

// ErrAuditInProgress marks an error of CheckPublished whose cause ends by itself, within history.MaxJobDuration.
var ErrAuditInProgress = errors.New("an audit is in progress")

// checkPublished calls CheckPublished under Config.AwaitsPublishing.
func (c *Committer) checkPublished(tbl *table.Table) error {
	if !c.cfg.AwaitsPublishing || c.isFollowing {
		return nil
	}
	return CheckPublished(tbl)
}

// CheckPublished returns ErrSkipped if tbl presents main, and a commit would make a write-audit-publish job fail.
func CheckPublished(tbl *table.Table) error {
	if tbl.CurrentSnapshot() == nil || branchview.Name(tbl) != table.MainBranch {
		return nil
	}

	level, ahead := unpublishedBranches(tbl.Metadata())
	reason := cmp.Or(level, ahead, unpublishedSnapshot(tbl.Metadata()))
	if reason == "" {
		return nil
	}
	err := outcome.WithLimitation(outcome.LimitationUnpublishedBranch, fmt.Errorf("%s: %w", reason, outcome.ErrSkipped))
	if level == "" {
		return outcome.Mark(ErrAuditInProgress, err)
	}
	return err
}

// unpublishedBranches describes branches to which main may be fast-forwarded, which any commit to main would prevent: one that
// is level with main, and one that is ahead. Each is "" if there is none.
//
// The wait for a branch that is ahead counts from its first write, so neither an abandoned nor a permanent branch stops
// maintenance. The wait for a branch that is level has no end: Spark keeps writing to its spark.wap.branch, however
// rarely, and could never publish again.
func unpublishedBranches(meta table.Metadata) (level, ahead string) {
	const advice = "if your jobs reuse the branch without replacing it, set the table property compactor.branch=%[1]s to compact it instead"
	usesWAP := property.Bool(meta.Properties(), property.WAPEnabledKey, false)
	for name, ref := range meta.Refs() {
		if ref.SnapshotRefType != table.BranchRef || name == table.MainBranch {
			continue
		}

		commits, containsMain := history.AheadOfMain(meta, meta.SnapshotByID(ref.SnapshotID))
		writes := slices.DeleteFunc(commits, func(s *table.Snapshot) bool { return history.StepOf(s) != "" })
		switch {
		case !containsMain:
		case len(writes) == 0 && usesWAP:
			level = fmt.Sprintf("write.wap.enabled is set, and branch %[1]q could no longer be published after a commit to main; "+
				"drop the branch after each publish, or, "+advice, name)
		case len(writes) > 0 && time.Now().Before(publishDeadline(writes[0])):
			ahead = fmt.Sprintf("branch %[1]q is ahead of main, and could not be published after a commit; "+
				"waiting until it is published or dropped, or until %[2]s; "+advice, name, publishDeadline(writes[0]).Format(time.RFC3339))
		}
	}
	return level, ahead
}

// unpublishedSnapshot describes a snapshot that was staged with spark.wap.id, and that a compaction would keep from being
// cherry-picked. It returns "" if there is none.
//
// Iceberg Java's CherryPickOperation applies an append to any head, and a dynamic overwrite to any head that has left its
// partitions unchanged. Every other snapshot must be a child of the head.
func unpublishedSnapshot(meta table.Metadata) string {
	head := meta.CurrentSnapshot()
	isInMain := map[int64]bool{}
	isPublished := map[string]bool{}
	for s := range history.Ancestry(meta, head) {
		isInMain[s.SnapshotID] = true
		isPublished[history.Summary(s).Properties["wap.id"]] = true
		isPublished[history.Summary(s).Properties["published-wap-id"]] = true
	}

	for _, s := range meta.Snapshots() {
		summary := history.Summary(&s)
		id := summary.Properties["wap.id"]
		if id == "" || isPublished[id] || summary.Operation == table.OpAppend || s.ParentSnapshotID == nil {
			continue
		}

		isDynamicOverwrite := property.Bool(summary.Properties, "replace-partitions", false)
		canBePublished := *s.ParentSnapshotID == head.SnapshotID || (isDynamicOverwrite && isInMain[*s.ParentSnapshotID])
		if deadline := publishDeadline(&s); canBePublished && time.Now().Before(deadline) {
			return fmt.Sprintf("snapshot %d is staged with wap.id %q, and could not be cherry-picked after a commit; "+
				"waiting until it is published or expired, or until %s", s.SnapshotID, id, deadline.Format(time.RFC3339))
		}
	}
	return ""
}

// publishDeadline returns the time from which an unpublished write counts as abandoned.
func publishDeadline(write *table.Snapshot) time.Time {
	return time.UnixMilli(write.TimestampMs).Add(history.MaxJobDuration).UTC()
}
