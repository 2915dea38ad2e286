package runner

import (
	"context"
	"fmt"
	"time"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/branchview"
	"compactor/internal/iceberg/history"
	"compactor/internal/outcome"
	"compactor/internal/result"
)

// A scheduled step that has work but must not commit postpones the work, without an error. This file calls that a wait.
// Only the operator can end some waits, and short waits can recur in every run, so either kind could leave a table
// unmaintained without anyone noticing. The step therefore fails once its work has been due for too long, although it
// still commits nothing. docs/adr/0041-a-long-wait-becomes-loud.md has the design.

// How long due work may stay postponed before the step fails.
const (
	// maxWait is the usual limit on postponed work. It equals the time after which the unpublished writes of a
	// write-audit-publish job count as abandoned.
	maxWait = history.MaxJobDuration
	// maxCommitWait is the limit on work that is postponed because storage has a newer metadata file than the catalog
	// points to. The table's next write ends that wait, and some tables are written only weekly.
	maxCommitWait = 14 * 24 * time.Hour
)

// minCostlyManifests is the smallest number of manifests to merge for which a postponed manifest rewrite is reported,
// and can become overdue. Iceberg Java's writers also let this many accumulate (commit.manifest.min-count-to-merge).
const minCostlyManifests = 100

// WorkFinder is an Operation that can tell whether a snapshot needs the step, without doing the work. The runner uses
// it to find out whether postponed work was already due days ago, and whether main needs work while the step works on
// another branch.
type WorkFinder interface {
	// HasWork reports whether the current snapshot of t.Table needs the step, as of the given time. It reads only
	// manifests.
	HasWork(ctx context.Context, t Target, now time.Time) (bool, error)
}

// wait describes why a step's due work is postponed, and how long that may last before the step fails.
type wait struct {
	// reason tells the operator, in the report, why the work is postponed and what would let it proceed.
	reason        string
	overdueAdvice string        // added to the reason once the wait has lasted too long
	endsByItself  bool          // false if only the operator can end the wait
	limit         time.Duration // how long the work may be due before the step fails
}

// waitOf reports whether the limitation that a step has met only postpones its work, and if so, describes the wait.
// Three limitations do: an unpublished branch, replication lag, and a metadata file in storage that is newer than the
// catalog's. reason is the step's reason.
func waitOf(limitation outcome.Limitation, reason string) (_ wait, ok bool) {
	switch limitation {
	case outcome.LimitationUnpublishedBranch:
		return wait{reason: reason, overdueAdvice: "; otherwise, schedule some runs outside of your audits", endsByItself: true, limit: maxWait}, true
	case outcome.LimitationReplicationLag:
		return wait{reason: reason, endsByItself: true, limit: maxWait}, true
	case outcome.LimitationUnregisteredCommit:
		return wait{reason: reason, limit: maxCommitWait}, true
	default:
		return wait{}, false
	}
}

// waitHint is the hint's entry for a step whose work is postponed. Since is when a run first postponed the work. The
// entry is removed when a run finds that the wait is over.
type waitHint struct {
	// Since is when a run first postponed the step's work.
	Since time.Time `json:"since"`
}

// reportWait adds to a step's result that its work is postponed for the reason in w. If the work has been due for
// longer than w.limit, it also returns an error, so that the operator notices: ErrSkipped, or ErrPartial if the step
// did other work. A merge of only a few manifests is not reported.
func (t Target) reportWait(ctx context.Context, op Operation, rep result.Step, w wait) (result.Step, error) {
	if isMinorWork(rep) {
		return rep, nil
	}
	rep.Wait = w.reason
	if !t.isOverdue(ctx, op, w) {
		return rep, nil
	}

	rep.Wait = fmt.Sprintf("work has been due for over %.0f hours: %s%s", w.limit.Hours(), w.reason, w.overdueAdvice)
	rep.Limitation = ""
	if rep.Status == outcome.Skipped || rep.Status == outcome.NothingToDo {
		rep.Status = outcome.Skipped
		rep.Reason = rep.Wait
		return rep, fmt.Errorf("%s: %w", rep.Reason, outcome.ErrSkipped)
	}
	rep.Status = outcome.Partial
	rep.Reason += "; " + rep.Wait
	return rep, fmt.Errorf("%s: %w", rep.Reason, outcome.ErrPartial)
}

// isMinorWork reports whether a step's only work is to merge fewer than minCostlyManifests manifests. Queries hardly
// notice so few, so that work can stay postponed forever.
func isMinorWork(rep result.Step) bool {
	if rep.Manifests == nil {
		return false
	}
	mergeable := 0
	for _, g := range rep.Manifests.Groups {
		mergeable += len(g.Manifests)
	}
	return mergeable < minCostlyManifests
}

// isOverdue reports whether a step's postponed work has been due for longer than w.limit. There are two sources of
// evidence. The hint records since when runs have postponed the work. The table's history shows whether the snapshot of
// w.limit ago already needed the step.
//
// The history is used only for a step that is a WorkFinder. It is not used for a wait that ends by itself, because a
// first or a weekly run may find old work and meet an audit by chance.
//
// For example, with the usual limit of 79 hours, a run on Friday at 12:00 looks back to Tuesday at 05:00. The work is
// overdue if the hint's wait began before then, or if the snapshot that was current then had work. A compaction since
// that time makes the work new, and it is not overdue.
func (t Target) isOverdue(ctx context.Context, op Operation, w wait) bool {
	cutoff := time.Now().Add(-w.limit)
	if since, isKnown := t.waitingSince(op); isKnown && since.Before(cutoff) {
		return true
	}

	finder, canPlan := op.(WorkFinder)
	if w.endsByItself || !canPlan {
		return false
	}

	// Walk back to the snapshot that was current at the cutoff, and plan it as of that time.
	view := t.viewOfWait(op)
	for s := range history.Ancestry(view.Metadata(), view.CurrentSnapshot()) {
		if s.TimestampMs <= cutoff.UnixMilli() {
			t.Table = branchview.AsOf(view, s)
			wasDue, err := finder.HasWork(ctx, t, cutoff)
			if err != nil { // The snapshot may have just expired.
				t.Log.Debug().Err(err).Str("table", t.Name).Msg("cannot tell how long the work has been due")
			}
			return wasDue
		}
		if restartsWait(op, s) {
			return false
		}
	}
	return false
}

// waitingSince returns when runs began to postpone a step's work, according to the hint. isKnown is false if the hint
// has no plausible time, or if the table's history shows that someone has done the work since then.
func (t Target) waitingSince(op Operation) (since time.Time, isKnown bool) {
	if t.hint == nil {
		return since, false
	}
	first, isKnown := t.hint.Waits[op.Traits().Name]
	if !isKnown || time.Until(first.Since) > maxClockSkew {
		return since, false
	}

	view := t.viewOfWait(op)
	for s := range history.Ancestry(view.Metadata(), view.CurrentSnapshot()) {
		if s.TimestampMs < first.Since.UnixMilli() {
			break
		}
		if restartsWait(op, s) {
			return since, false
		}
	}
	return first.Since, true
}

// restartsWait reports whether snapshot s has done the postponed work of a step, so that any work that is due now is
// new and its wait starts over. That is true for a commit of the same step, for example from a command run by hand. For
// a step that follows the policy's branch, it is also true for a compaction by any tool.
func restartsWait(op Operation, s *table.Snapshot) bool {
	isCompaction := history.Count(s, "deleted-data-files") > 0 && history.PreservesRows(s.Summary)
	return history.StepOf(s) == op.Traits().Name || (isCompaction && op.Traits().FollowsBranch)
}

// viewOfWait returns the table on the branch whose work is postponed. That is the branch that the step works on, or
// main if the table's branch setting keeps compaction from reaching main (see MainNeglected).
func (t Target) viewOfWait(op Operation) *table.Table {
	if t.MainNeglected() != "" {
		return branchview.Main(t.Table)
	}
	return t.viewFor(op)
}

// MainNeglected returns a message for the operator if compaction never reaches main, and "" otherwise. That happens if
// the table's own branch setting selects a branch whose compactions are not published: the branch does not exist, has
// diverged from main, or was replaced before it was published.
//
// A branch that comes from a flag or from the policy's defaults is not reported, because such a job is meant to ignore
// main.
func (t Target) MainNeglected() string {
	main := branchview.Main(t.Table)
	branch := t.policyView()
	if branchview.Name(branch) == table.MainBranch || main.CurrentSnapshot() == nil {
		return ""
	}
	setting := t.Runner.Config.SetForTable(policyName(t.Table.Identifier()), t.Table.Properties(), "branch")
	if setting == "" {
		return ""
	}

	state := "does not exist"
	otherRemedy := "also schedule " + t.Runner.Commands.On("run", t.Name) + " --branch main"
	head := branch.CurrentSnapshot()
	switch _, containsMain := history.NewMainline(main.Metadata()).Ahead(head); {
	case head == nil:
	case !containsMain:
		state = "can no longer be published, because main has other commits or the snapshots between them have expired"
	case history.HasDiscardedCompaction(main.Metadata()):
		state = "was replaced before its compaction was published"
		otherRemedy = "have your jobs start with CREATE BRANCH IF NOT EXISTS, and wait for the next publish"
	default:
		return ""
	}
	return fmt.Sprintf("main is not compacted, because %s selects branch %q, which %s; remove that setting, or %s",
		setting, branchview.Name(branch), state, otherRemedy)
}

// reportNeglectedMain checks whether main needs a step that has just run on the policy's branch, while that branch
// cannot reach main (see MainNeglected). If so, it adds the work on main to rep as postponed, which fails the step once
// it has lasted too long. Otherwise it returns rep unchanged, unless main cannot be planned.
func (t Target) reportNeglectedMain(ctx context.Context, op Operation, rep result.Step) (result.Step, error) {
	finder, canPlan := op.(WorkFinder)
	if !canPlan {
		return rep, nil
	}
	reason := t.MainNeglected()
	if reason == "" {
		return rep, nil
	}

	onMain := t
	onMain.Table = branchview.Main(t.Table)
	isDue, err := finder.HasWork(ctx, onMain, time.Now())
	if err != nil {
		rep.Status = outcome.Of(err).Status
		rep.Reason = err.Error()
	}
	if !isDue {
		return rep, err
	}
	return t.reportWait(ctx, op, rep, wait{reason: reason, limit: maxWait})
}

// rememberWait records in the hint that a step's work is postponed, or removes that record if isWaiting is false. A
// wait that is already known keeps its start time.
func (t Target) rememberWait(op Operation, isWaiting bool) {
	h, step := t.hint, op.Traits().Name
	_, isRecorded := h.Waits[step]
	switch _, isKnown := t.waitingSince(op); {
	case isWaiting && !isKnown:
		h.Waits[step] = waitHint{Since: time.Now().UTC()}
		h.isDirty = true
	case !isWaiting && isRecorded:
		delete(h.Waits, step)
		h.isDirty = true
	}
}
