package runner

import (
	"context"
	"fmt"
	"slices"
	"time"

	"compactor/internal/outcome"
	"compactor/internal/report"
	"compactor/internal/result"
)

// turn is the part of --max-duration for which a table is compacted before other tables and steps run.
type turn struct {
	ends    time.Time // zero if only --max-duration applies
	started bool      // a round has started
	yielded bool      // the compaction stopped because the turn had ended
}

// minTurn keeps the cost of planning small compared to a turn.
const minTurn = time.Minute

// beforeRound returns ErrMaxDuration if the turn has ended. Every turn has at least one round.
func (t *turn) beforeRound(now time.Time) error {
	if t.started && !t.ends.IsZero() && !now.Before(t.ends) {
		t.yielded = true
		return ErrMaxDuration
	}
	t.started = true
	return nil
}

// nextTurn divides the remaining time evenly among the tables that await a turn, including this one.
func (r *Runner) nextTurn(tables int, stepsFollow bool) turn {
	now := r.Budget.Now()
	switch left := r.Budget.Deadline.Sub(now); {
	case r.Budget.Deadline.IsZero():
	case tables > r.Budget.ParallelTables:
		evenPart := left / time.Duration(tables) * time.Duration(r.Budget.ParallelTables)
		return turn{ends: now.Add(max(evenPart, min(minTurn, left/4)))}
	case stepsFollow:
		return turn{ends: now.Add(left / 2)}
	}
	return turn{}
}

// BeforeRound returns ErrMaxDuration if the run or the table's turn has ended.
func (t Target) BeforeRound() error {
	if err := t.Runner.Budget.CheckDeadline(); err != nil || t.turn == nil {
		return err
	}
	return t.turn.beforeRound(t.Runner.Budget.Now())
}

// WithoutTurn returns the target of a step that would repeat its work or exceed a limit if it were resumed.
func (t Target) WithoutTurn() Target {
	t.turn = nil
	return t
}

// TimeLeft returns the time until BeforeRound fails. The budget must have a deadline.
func (t Target) TimeLeft() time.Duration {
	if t.turn != nil && !t.turn.ends.IsZero() {
		return t.turn.ends.Sub(t.Runner.Budget.Now())
	}
	return t.Runner.Budget.TimeLeft()
}

// resumeCompactions gives the rest of --max-duration to the compactions that yielded. The last turn of
// a pass does not yield, so every pass has fewer tables.
func (r *Runner) resumeCompactions(ctx context.Context, queue []*tableRun, j Job) {
	j.Steps = j.Steps[:1] // Only the first step takes turns.
	j.resumed = true

	for pass := 2; len(queue) > 0; pass++ {
		queue = slices.DeleteFunc(queue, func(run *tableRun) bool {
			return !run.turn.yielded || slices.ContainsFunc(run.errs, outcome.EndsTable)
		})

		// The run ID and the round number identify a commit, and each compaction counts rounds from 1.
		next := *r
		next.RunID = fmt.Sprintf("%s-%d", r.RunID, pass)

		r.Progress.SetTables(0, len(queue))
		ForEachTable(r.Budget.ParallelTables, queue, func(i int, run *tableRun) {
			r.Progress.NextTable()
			run.turn = r.nextTurn(len(queue)-i, false)
			run.addResumed(next.runTable(ctx, run.ident, j, &run.turn))
		})
	}
}

// addResumed adds the result of a resumed compaction to the table's result.
func (r *tableRun) addResumed(resumed result.Table, errs []error) {
	switch {
	case resumed.Error != "":
		r.report.Error = resumed.Error
		r.errs = append(r.errs, errs...)
	case len(resumed.Steps) > 0:
		first, next := r.report.Steps[0], resumed.Steps[0]
		next.Reason = report.ResumedAfter(first) + next.Reason
		r.report.Steps[0] = first.ContinuedBy(next)
		if r.report.Steps[0].Status == outcome.Partial {
			errs = append(errs, r.errs[0]) // The failures may be those of an earlier turn.
		}
		r.errs[0] = outcome.MostSevere(errs...)
	}
	r.report.Cause = soleCause(r.errs)
	r.report.Close(outcome.MostSevere(r.errs...))
}
