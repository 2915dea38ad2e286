package commit

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/gc"
	"compactor/internal/iceberg/branchview"
	"compactor/internal/iceberg/history"
	"compactor/internal/iceberg/property"
	"compactor/internal/outcome"
)

// maxAwaitedRetention is the longest retention of a branch that counts as the planned end of a wait. Postponing
// maintenance for longer needs the operator's attention, even though the branch will expire some day.
const maxAwaitedRetention = 14 * 24 * time.Hour

// UnpublishedError reports a branch or a staged snapshot that a commit to main would keep from being published.
// It wraps ErrSkipped.
type UnpublishedError struct {
	// EndsByItself is false if only the operator can end the wait. Otherwise, the wait ends within
	// history.MaxJobDuration plus Retention, unless another audit follows.
	EndsByItself bool
	// Retention is how long after its last write expiration drops the branch. It is zero if the wait does not depend on that.
	Retention time.Duration

	reason string
}

// Error describes the branch or snapshot, and what ends the wait.
func (e *UnpublishedError) Error() string { return e.reason + ": " + outcome.ErrSkipped.Error() }

// Unwrap returns ErrSkipped.
func (e *UnpublishedError) Unwrap() error { return outcome.ErrSkipped }

// checkPublished calls CheckPublished under Config.AwaitsPublishing.
func (c *Committer) checkPublished(tbl *table.Table) error {
	if !c.cfg.AwaitsPublishing || c.isFollowing {
		return nil
	}
	return CheckPublished(tbl)
}

// CheckPublished returns an *UnpublishedError if tbl presents main, and a commit would make a write-audit-publish job fail.
func CheckPublished(tbl *table.Table) error {
	if tbl.CurrentSnapshot() == nil || branchview.Name(tbl) != table.MainBranch {
		return nil
	}

	waits := unpublishedBranches(tbl.Metadata())
	if reason := unpublishedSnapshot(tbl.Metadata()); reason != "" {
		waits = append(waits, &UnpublishedError{reason: reason, EndsByItself: true})
	}
	if len(waits) == 0 {
		return nil
	}

	// Report the wait that lasts longest.
	longest := slices.MaxFunc(waits, func(a, b *UnpublishedError) int { return cmp.Compare(a.Retention, b.Retention) })
	if i := slices.IndexFunc(waits, func(w *UnpublishedError) bool { return !w.EndsByItself }); i >= 0 {
		longest = waits[i]
	}
	return outcome.WithLimitation(outcome.LimitationUnpublishedBranch, longest)
}

// unpublishedBranches describes the branches to which main may be fast-forwarded, which any commit to main would prevent.
//
// The wait for a branch that is ahead of main counts from its first write, so neither an abandoned nor a permanent branch stops
// maintenance. The wait for a branch that is level with main lasts until the branch is dropped: Spark keeps writing to its
// spark.wap.branch, however rarely, and could never publish again.
func unpublishedBranches(meta table.Metadata) (waits []*UnpublishedError) {
	const advice = "if your jobs reuse the branch without replacing it, set the table property compactor.branch=%[1]s to compact it instead"
	usesWAP := property.Bool(meta.Properties(), property.WAPEnabledKey, false)
	refs := maps.Collect(meta.Refs())
	for _, name := range slices.Sorted(maps.Keys(refs)) {
		ref := refs[name]
		if ref.SnapshotRefType != table.BranchRef || name == table.MainBranch {
			continue
		}
		commits, containsMain := history.AheadOfMain(meta, meta.SnapshotByID(ref.SnapshotID))
		if !containsMain {
			continue
		}

		w := &UnpublishedError{}
		if usesWAP {
			w.Retention = awaitedRetention(meta, ref)
		}
		switch writes := slices.DeleteFunc(commits, func(s *table.Snapshot) bool { return history.StepOf(s) != "" }); {
		case len(writes) == 0 && usesWAP:
			w.EndsByItself = w.Retention > 0
			w.reason = fmt.Sprintf("write.wap.enabled is set, and branch %[1]q could no longer be published after a commit to main; "+
				"drop the branch after each publish, or, "+advice, name)
		case len(writes) > 0 && time.Now().Before(publishDeadline(writes[0])):
			w.EndsByItself = true
			w.reason = fmt.Sprintf("branch %[1]q is ahead of main, and could not be published after a commit; "+
				"waiting until it is published or dropped, or until %[2]s; "+advice, name, publishDeadline(writes[0]).Format(time.RFC3339))
		default:
			continue
		}
		waits = append(waits, w)
	}
	return waits
}

// awaitedRetention returns the age at which expiration drops a branch, as set by CREATE BRANCH ... RETAIN 7 DAYS or by the
// table's history.expire.max-ref-age-ms. It returns zero if there is no such age, or if it exceeds maxAwaitedRetention.
func awaitedRetention(meta table.Metadata, ref table.SnapshotRef) time.Duration {
	tableDefault, _ := gc.MaxRefAge(meta.Properties()) // An invalid value gives zero. Expiration reports it.
	ageMs := *cmp.Or(ref.MaxRefAgeMs, &tableDefault)
	if ageMs < 0 || ageMs > maxAwaitedRetention.Milliseconds() {
		return 0
	}
	return time.Duration(ageMs) * time.Millisecond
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
