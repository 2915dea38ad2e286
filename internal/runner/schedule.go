package runner

import (
	"cmp"
	"context"
	"math/rand/v2"
	"slices"
	"time"
)

// The schedule is round-robin across runs. The tables that have waited for the most runs go first, in random order, and
// among them the tables whose last attempt finished. An attempt is stored in the hint before it starts, so a table that
// kills the process goes last, as does a table that is locked or has a backlog. A step leaves some of the remaining
// time to the steps and tables after it. docs/adr/0037-tables-go-round-robin.md has the alternatives.

// attempt is the latest work on a table by a run over several tables.
type attempt struct {
	Run   time.Time    `json:"run,omitzero"` // when the run started
	State attemptState `json:"state"`
}

type attemptState int

// States of an attempt, in the order of the schedule.
const (
	finished   attemptState = iota
	unfinished              // it has failed or left work, or a precheck has not shown the table to be idle
	running                 // or its process has died
)

// shuffled returns the tables in random order.
func shuffled(runs []*tableRun) []*tableRun {
	runs = slices.Clone(runs)
	rand.Shuffle(len(runs), func(i, j int) { runs[i], runs[j] = runs[j], runs[i] })
	return runs
}

// schedule orders the tables that may have work.
func schedule(runs []*tableRun, now time.Time) []*tableRun {
	queue := slices.DeleteFunc(shuffled(runs), func(run *tableRun) bool { return run.idle })

	// A table may be unable to store a hint, and must then be neither always first nor always last.
	for _, run := range queue {
		if run.last == (attempt{}) || run.last.Run.After(now.Add(maxClockSkew)) {
			run.last.Run = queue[rand.IntN(len(queue))].last.Run
		}
	}

	queue = shuffled(queue)
	slices.SortStableFunc(queue, func(a, b *tableRun) int {
		return cmp.Or(a.last.Run.Compare(b.last.Run), cmp.Compare(a.last.State, b.last.State))
	})
	return queue
}

// beginAttempt stores the state that the next run finds if this process dies. Only the first call for a table counts.
func (t Target) beginAttempt(ctx context.Context, state attemptState) {
	h := t.hint
	if !h.tracksAttempts || h.hasBegun {
		return
	}

	t.loadHint(ctx)
	if h.Attempt.State == running {
		t.Log.Warn().Str("table", t.Name).Time("run_started_at", h.Attempt.Run).
			Msg("an earlier run was killed or stopped while it worked on this table, or is still running")
	}
	if state == running {
		h.Attempt.Run = t.Runner.Started
	}
	h.Attempt.State = state
	h.hasBegun = true
	h.isDirty = true
	t.saveHint(ctx)
}

// endAttempt stores the outcome of the work on a table, and whatever else its steps have added to the hint.
func (t Target) endAttempt(ctx context.Context, state attemptState) {
	if h := t.hint; h != nil && h.isLoaded && h.tracksAttempts && h.Attempt.State != state {
		h.Attempt.State = state
		h.isDirty = true
	}
	t.saveHint(ctx)
}

// reserve returns how much of the remaining time a step must leave to the tables and steps that follow it.
func (b *Budget) reserve(tablesFollow, stepsFollow bool) time.Duration {
	switch {
	case !b.HasDeadline():
	case tablesFollow:
		return b.TimeLeft() / 2
	case stepsFollow:
		return b.TimeLeft() / 10
	}
	return 0
}

// BeforeRound returns ErrMaxDuration if the step's time has ended.
func (t Target) BeforeRound() error {
	if t.Runner.Budget.HasDeadline() && t.TimeLeft() <= 0 {
		return ErrMaxDuration
	}
	return nil
}

// TimeLeft returns the time until BeforeRound fails. The budget must have a deadline.
func (t Target) TimeLeft() time.Duration { return t.Runner.Budget.TimeLeft() - t.reserve }
