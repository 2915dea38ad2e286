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

// maxAwaitedRetention limits how long maintenance waits, without an error, for expiration to drop an unpublished
// write-audit-publish branch. If the branch's maximum age is longer, the wait needs the operator's attention, even
// though the branch will expire some day.
const maxAwaitedRetention = 14 * 24 * time.Hour

// UnpublishedError means that a step must wait, because a commit to main would keep a write-audit-publish job from
// publishing its branch or staged snapshot. It wraps ErrSkipped.
type UnpublishedError struct {
	// EndsByItself is true if the postponed step can proceed without the operator's help, within history.MaxJobDuration
	// plus Retention, unless another write-audit-publish job follows. It is false if the step stays postponed until the
	// operator acts.
	EndsByItself bool
	// Retention is how long after its last write the unpublished branch is dropped by an expiration, which lets the
	// step proceed. It is zero if the step does not depend on an expiration to proceed.
	Retention time.Duration

	reason string
}

// Error describes the branch or snapshot, and what ends the wait.
func (e *UnpublishedError) Error() string { return e.reason + ": " + outcome.ErrSkipped.Error() }

// Unwrap returns ErrSkipped.
func (e *UnpublishedError) Unwrap() error { return outcome.ErrSkipped }

// checkPublished returns an error that wraps an *UnpublishedError if Config.WaitsForPublish is set and a commit would
// make a write-audit-publish job fail. The commits of watchLateDeletes are exempt, because no later run could make up
// for them.
func (c *Committer) checkPublished(tbl *table.Table) error {
	if !c.cfg.WaitsForPublish || c.isWatchingLateDeletes {
		return nil
	}
	return CheckPublished(tbl)
}

// CheckPublished returns an error that wraps an *UnpublishedError if a commit to main would make a write-audit-publish
// job fail, because the job has a branch or a staged snapshot that is not published yet. It returns nil if tbl is a
// view of another branch, or has no snapshot.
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

// unpublishedBranches returns an error for each branch that a job may still publish by fast-forwarding main. Any commit
// to main would prevent that. There are two kinds:
//
//   - A branch with writes that main lacks. The wait ends history.MaxJobDuration after the first of those writes, so
//     neither an abandoned nor a permanent branch stops maintenance.
//   - A branch without such writes, if the table sets write.wap.enabled. The wait lasts until the branch is dropped:
//     Spark keeps writing to its spark.wap.branch, however rarely, and could never publish again.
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

		// Only the commits of other writers count as writes, not those of compactor.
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

// awaitedRetention returns the age at which expiration drops a branch, as set by CREATE BRANCH ... RETAIN 7 DAYS or by
// the table's history.expire.max-ref-age-ms. It returns zero if there is no such age, or if the age exceeds
// maxAwaitedRetention and is too long to wait for.
func awaitedRetention(meta table.Metadata, ref table.SnapshotRef) time.Duration {
	tableDefault, _ := gc.MaxRefAge(meta.Properties()) // An invalid value gives zero. Expiration reports it.
	ageMs := *cmp.Or(ref.MaxRefAgeMs, &tableDefault)
	if ageMs < 0 || ageMs > maxAwaitedRetention.Milliseconds() {
		return 0
	}
	return time.Duration(ageMs) * time.Millisecond
}

// unpublishedSnapshot returns the reason to wait for a snapshot that was staged with spark.wap.id, and that a
// compaction would keep from being cherry-picked. It returns "" if there is no such snapshot.
//
// Iceberg Java's CherryPickOperation applies an append to any head, and a dynamic overwrite to any head that has left
// its partitions unchanged. Every other snapshot must be a child of the head.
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

// publishDeadline returns the time at which an unpublished snapshot counts as abandoned, and no longer postpones
// maintenance.
func publishDeadline(write *table.Snapshot) time.Time {
	return time.UnixMilli(write.TimestampMs).Add(history.MaxJobDuration).UTC()
}
