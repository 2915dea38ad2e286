package runner

import (
	"cmp"
	"context"
	"math/rand/v2"
	"slices"
	"time"
)

// The schedule is round-robin across runs, so that no table can starve the others. A run stores its attempt in a
// table's hint before it starts on the table. A table that kills the process therefore goes last in the next run, as
// does a table that is locked or has a backlog. A step also leaves some of the remaining time to the steps and tables
// after it. docs/adr/0037-tables-go-round-robin.md has the alternatives.

// attempt records which run last worked on a table, and how that work ended. It is stored in the table's hint, and
// determines the table's place in the next run. Only runs over several tables record attempts.
type attempt struct {
	Run   time.Time    `json:"run,omitzero"` // when the run started
	State attemptState `json:"state"`
}

// attemptState is how far the latest work on a table got.
type attemptState int

// States of an attempt. Among tables that the same run has worked on, the lower state goes first in the next run.
const (
	finished   attemptState = iota // the work ended without a failure, and nothing was deferred
	unfinished                     // the work failed or was deferred, or a dry run has not shown the table to be idle
	running                        // the work is in progress, or its process has died
)

// shuffled returns the tables in random order.
func shuffled(runs []*tableRun) []*tableRun {
	runs = slices.Clone(runs)
	rand.Shuffle(len(runs), func(i, j int) { runs[i], runs[j] = runs[j], runs[i] })
	return runs
}

// schedule returns the tables that are not idle, in the order in which a run that started at now works on them. The
// tables whose last attempt is oldest go first. Among the tables of the same earlier run, those that finished go first.
// Remaining ties are broken at random.
//
// For example, the run at 9:00 finished A, left a backlog in B, and was killed while it worked on C. It never reached
// D, whose last attempt was at 8:00. The order at 10:00 is D, A, B, C.
func schedule(runs []*tableRun, now time.Time) []*tableRun {
	queue := slices.DeleteFunc(shuffled(runs), func(run *tableRun) bool { return run.idle })

	// A table without a plausible attempt borrows the time of a random table. It may be unable to store a hint, and
	// must then be neither always first nor always last.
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

// beginAttempt records state in the table's hint, and tries to save the hint, before a step or its dry run starts. If
// this process dies, the next run finds that state and schedules the table later. Only the first call on t.hint has an
// effect, and only in a run over several tables.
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

// endAttempt records in the hint how the work on a table has ended. It then writes the hint, including the entries that
// the table's steps have changed.
func (t Target) endAttempt(ctx context.Context, state attemptState) {
	if h := t.hint; h != nil && h.isLoaded && h.tracksAttempts && h.Attempt.State != state {
		h.Attempt.State = state
		h.isDirty = true
	}
	t.saveHint(ctx)
}

// reserve returns how much of the run's remaining time a step that starts now must leave unused, so that its backlog
// cannot starve the work after it. That is half if other tables are queued, a tenth if only other steps of the same
// table follow, and otherwise nothing. Without a deadline, it returns 0.
//
// For example, a run of 60 minutes works on three tables, one at a time. Each has more to compact than fits, and its
// later steps take almost no time:
//
//	Table  Time left  Reserved  Compaction gets
//	1      60m        30m       30m
//	2      30m        15m       15m
//	3      15m        1.5m      13.5m
//
// The limit is checked between rounds, and a step always gets its first round.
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

// BeforeRound returns ErrMaxDuration once the step has used up its part of --max-duration. The committer calls it
// before each round; see commit.Config.BeforeRound.
func (t Target) BeforeRound() error {
	if t.Runner.Budget.HasDeadline() && t.TimeLeft() <= 0 {
		return ErrMaxDuration
	}
	return nil
}

// TimeLeft returns how long the step may still start rounds: the time until the run's deadline, minus the time that is
// reserved for later steps and tables. Call it only if the run has a deadline.
func (t Target) TimeLeft() time.Duration { return t.Runner.Budget.TimeLeft() - t.reserve }
