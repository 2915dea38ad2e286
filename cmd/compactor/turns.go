package main

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/apache/iceberg-go/table"
	"golang.org/x/sync/errgroup"

	"compactor/internal/outcome"
	"compactor/internal/report"
	"compactor/internal/result"
)

// tableRun is the state of one table in a run.
type tableRun struct {
	ident         table.Identifier
	benefit       compactionBenefit
	lastCompacted time.Time // zero if compactor has never compacted the table

	idle   bool // see precheckTables
	turn   turn // the latest turn
	report result.Table
	errs   []error // one for each step that ran, then any error of the table itself
}

// turn is the part of --max-duration for which a table is compacted before other tables and steps run.
type turn struct {
	ends    time.Time // zero if only --max-duration applies
	started bool      // a round has started
	yielded bool      // the compaction stopped because the turn had ended
}

// minTurn keeps the cost of planning small compared to a turn.
const minTurn = time.Minute

// beforeRound returns errMaxDuration if the turn has ended. Every turn has at least one round.
func (t *turn) beforeRound(now time.Time) error {
	if t.started && !t.ends.IsZero() && !now.Before(t.ends) {
		t.yielded = true
		return errMaxDuration
	}
	t.started = true
	return nil
}

// nextTurn divides the remaining time evenly among the tables that await a turn, including this one.
func (s *session) nextTurn(tables int, stepsFollow bool) turn {
	now := s.now()
	switch left := s.deadline.Sub(now); {
	case s.deadline.IsZero():
	case tables > s.parallelTables:
		evenPart := left / time.Duration(tables) * time.Duration(s.parallelTables)
		return turn{ends: now.Add(max(evenPart, min(minTurn, left/4)))}
	case stepsFollow:
		return turn{ends: now.Add(left / 2)}
	}
	return turn{}
}

// beforeRound returns errMaxDuration if the run or the table's turn has ended.
func (t target) beforeRound() error {
	if err := t.session.checkDeadline(); err != nil || t.turn == nil {
		return err
	}
	return t.turn.beforeRound(t.session.now())
}

// timeLeft returns the time until beforeRound fails. The session must have a deadline.
func (t target) timeLeft() time.Duration {
	if t.turn != nil && !t.turn.ends.IsZero() {
		return t.turn.ends.Sub(t.session.now())
	}
	return t.session.deadline.Sub(t.session.now())
}

// forEachTable starts the calls of do in order, at most limit at a time. Unlike parallel.ForEach, it
// continues after a cancellation, because every table needs a report.
func forEachTable[T any](limit int, tables []T, do func(int, T)) {
	var workers errgroup.Group
	workers.SetLimit(limit)
	for i, t := range tables {
		workers.Go(func() error {
			do(i, t)
			return nil
		})
	}
	_ = workers.Wait() // No goroutine above returns an error.
}

// runTables runs a job on the tables. It returns one report and one error per table, neediest first.
func (s *session) runTables(ctx context.Context, idents []table.Identifier, j job) (reports []result.Table, errs []error) {
	runs := make([]*tableRun, len(idents))
	for i, ident := range idents {
		runs[i] = &tableRun{ident: ident}
	}

	s.divideBudget(len(runs))
	if len(runs) > 1 {
		s.precheckTables(ctx, runs, j)
		slices.SortStableFunc(runs, compareNeed)
	}

	queue := slices.DeleteFunc(slices.Clone(runs), func(run *tableRun) bool { return run.idle })
	if idle := len(runs) - len(queue); idle > 0 {
		s.log.Info().Int("idle", idle).Int("tables", len(runs)).Msg("tables checked")
	}
	if !s.deadline.IsZero() {
		queue = fairOrder(queue)
	}

	forEachTable(s.parallelTables, queue, func(i int, run *tableRun) {
		run.turn = s.nextTurn(len(queue)-i, len(j.steps) > 1)
		run.report, run.errs = s.runTable(ctx, run.ident, j, &run.turn)
		if len(runs) > 1 {
			s.log.Info().Str("table", run.report.Table).Str("status", string(run.report.Status)).
				Int("exit_code", run.report.ExitCode).Int("tables", len(runs)).Msg("table ended")
		}
	})
	s.resumeCompactions(ctx, queue, j)

	reports, errs = make([]result.Table, len(runs)), make([]error, len(runs))
	for i, run := range runs {
		reports[i], errs[i] = run.report, outcome.MostSevere(run.errs...)
	}
	return reports, errs
}

// resumeCompactions gives the rest of --max-duration to the compactions that yielded. The last turn of
// a pass does not yield, so every pass has fewer tables.
func (s *session) resumeCompactions(ctx context.Context, queue []*tableRun, j job) {
	j.steps = j.steps[:1] // Compaction is always the first step.
	j.resumed = true

	for pass := 2; len(queue) > 0; pass++ {
		queue = slices.DeleteFunc(queue, func(run *tableRun) bool {
			return !run.turn.yielded || slices.ContainsFunc(run.errs, outcome.EndsTable)
		})

		// The run ID and the round number identify a commit, and each compaction counts rounds from 1.
		next := *s
		next.runID = fmt.Sprintf("%s-%d", s.runID, pass)

		forEachTable(s.parallelTables, queue, func(i int, run *tableRun) {
			run.turn = s.nextTurn(len(queue)-i, false)
			run.addResumed(next.runTable(ctx, run.ident, j, &run.turn))
		})
	}
}

// addResumed adds the result of a resumed compaction to the table's result.
func (r *tableRun) addResumed(resumed result.Table, errs []error) {
	switch {
	case resumed.Error != "":
		r.report.Error, r.errs = resumed.Error, append(r.errs, errs...)
	case len(resumed.Steps) > 0:
		first, next := r.report.Steps[0], resumed.Steps[0]
		next.Reason = report.ResumedAfter(first) + next.Reason
		r.report.Steps[0] = first.ContinuedBy(next)
		if r.report.Steps[0].Status == outcome.Partial {
			errs = append(errs, r.errs[0]) // The failures may be those of an earlier turn.
		}
		r.errs[0] = outcome.MostSevere(errs...)
	}
	r.report.Close(outcome.MostSevere(r.errs...))
}
