package runner

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/commit"
	"compactor/internal/iceberg/branchview"
	"compactor/internal/iceberg/history"
	"compactor/internal/outcome"
	"compactor/internal/result"
	"compactor/internal/textfmt"
)

// A scheduled step waits, without an error, if it has work but must not commit. Only the operator can end some of these
// waits, and short ones can recur in every run. The step therefore fails once its work has been due for too long,
// and still commits nothing. docs/adr/0041-a-long-wait-becomes-loud.md has the design.

// How long work may be due before its wait fails the step.
const (
	// maxWait is the usual limit. It is as long as a single audit can postpone a step.
	maxWait = history.MaxJobDuration
	// maxCommitWait is for a commit that the catalog lacks. The table's next write ends that wait, and may be weekly.
	maxCommitWait = 14 * 24 * time.Hour
)

// minCostlyManifests is the number of small manifests from which a postponed merge deserves attention. Iceberg Java's
// writers also let this many accumulate (commit.manifest.min-count-to-merge).
const minCostlyManifests = 100

// WorkFinder is an Operation that can plan a snapshot on which it will not work.
type WorkFinder interface {
	// HasWork reports whether the current snapshot of t.Table needs the step, as of the given time. It reads only manifests.
	HasWork(ctx context.Context, t Target, now time.Time) (bool, error)
}

// wait is the reason why a step leaves its work undone.
type wait struct {
	reason        string // including what ends the wait
	overdueAdvice string // added to the reason once the wait has lasted too long
	endsByItself  bool
	limit         time.Duration
}

// waitOf returns the wait that err, which has the given limitation, reports. ok is false for any other limitation.
func waitOf(limitation outcome.Limitation, reason string, err error) (_ wait, ok bool) {
	switch limitation {
	case outcome.LimitationUnpublishedBranch:
		w := wait{reason: reason, limit: maxWait}
		if unpublished, ok := errors.AsType[*commit.UnpublishedError](err); ok && unpublished.EndsByItself {
			w.endsByItself = true
			w.limit += unpublished.Retention
			w.overdueAdvice = "; otherwise, schedule some runs outside of your audits"
			if unpublished.Retention > 0 {
				w.overdueAdvice = "; the branch has outlasted its retention, either because jobs keep writing to it or because snapshots are not expired"
			}
		}
		return w, true
	case outcome.LimitationReplicationLag:
		return wait{reason: reason, endsByItself: true, limit: maxWait}, true
	case outcome.LimitationUnregisteredCommit:
		return wait{reason: reason, limit: maxCommitWait}, true
	default:
		return wait{}, false
	}
}

// waitHint is the record of a wait that every run has met.
type waitHint struct {
	Since time.Time `json:"since"`
}

// reportWait adds a wait to the result of a step. It returns an error if the wait has lasted too long.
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

// isMinorWork reports whether a step would only merge a few manifests. Queries hardly notice them, so that can wait forever.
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

// isOverdue reports whether the hint or the table's history shows that the work has been due for w.limit. Old work does
// not count against a wait that ends by itself, because a first or a weekly run may meet an audit by chance.
func (t Target) isOverdue(ctx context.Context, op Operation, w wait) bool {
	cutoff := time.Now().Add(-w.limit)
	if since, isKnown := t.waitingSince(op); isKnown && since.Before(cutoff) {
		return true
	}

	finder, canPlan := op.(WorkFinder)
	if w.endsByItself || !canPlan {
		return false
	}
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

// waitingSince returns when a step began to wait, according to the hint. isKnown is false if the hint has no
// plausible time, or if someone has done the work since then.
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

// restartsWait reports whether a snapshot has done the work of a waiting step, so that any work that is due now is new.
// That is the step's own commit, as from a command by hand, or any tool's compaction of the branch that the step rewrites.
func restartsWait(op Operation, s *table.Snapshot) bool {
	isCompaction := history.Count(s, "deleted-data-files") > 0 && history.PreservesRows(s.Summary)
	return history.StepOf(s) == op.Traits().Name || (isCompaction && op.Traits().FollowsBranch)
}

// viewOfWait returns the branch that has the step's postponed work.
func (t Target) viewOfWait(op Operation) *table.Table {
	if t.MainNeglected() != "" {
		return branchview.Main(t.Table)
	}
	return t.viewFor(op)
}

// MainNeglected explains why compaction cannot reach main, if the table's own setting selects a branch whose compactions are
// not published. Otherwise it returns "". A branch in the flags or the defaults defines the job, which then ignores main.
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
	otherRemedy := "also schedule compactor run --branch main " + textfmt.ShellQuote(t.Name)
	head := branch.CurrentSnapshot()
	switch _, containsMain := history.AheadOfMain(main.Metadata(), head); {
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

// reportNeglectedMain adds a wait to the result of a step that has followed the policy's branch, if main needs it too.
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

// rememberWait records in the hint when a step began to wait, or that it no longer does.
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
