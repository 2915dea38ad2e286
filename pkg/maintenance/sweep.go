package maintenance

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"compactor/internal/catalog/ownership"
	"compactor/internal/commit"
	"compactor/internal/outcome"
	"compactor/internal/result"
	"compactor/internal/runner"
	"compactor/internal/step/compact"
	"compactor/internal/step/compact/sweep"
)

const keyApplyDeletesEvery = "compact.apply_deletes_every"

// deleteSweep applies compact.apply_deletes_every to one table; see package sweep.
type deleteSweep struct {
	target   runner.Target // on the policy's branch
	schedule *sweep.Schedule
	period   time.Duration
	now      time.Time
	saveErr  error // why the record could not be written
}

// loadSweep reads the schedule of a table that has the policy.
func loadSweep(ctx context.Context, t runner.Target) (_ *deleteSweep, err error) {
	s := &deleteSweep{target: t, period: time.Duration(t.Policy.Compact.ApplyDeletesEvery), now: time.Now()}
	if s.schedule, err = sweep.Load(ctx, t.Table, s.period, s.now); err != nil {
		return nil, fmt.Errorf("%s: %w", keyApplyDeletesEvery, err)
	}
	return s, nil
}

// begin begins a sweep if one is due, and makes the compaction with the options o work on the running sweeps.
func (s *deleteSweep) begin(ctx context.Context, o *compact.Options) {
	if s.schedule.BeginIfDue(s.target.Table, s.now) {
		s.save(ctx)
	}
	if s.schedule.IsRunning() {
		o.Plan.SweepSequence = s.schedule.LatestSequence()
		o.Cold = nil // Deletes below the thresholds leave a manifest cold.
	}
}

// end records the sweeps that have finished, after a compaction has returned rep and stepErr. It adds the state of the
// policy to rep.
func (s *deleteSweep) end(ctx context.Context, rep *result.Step, stepErr error) {
	// Only the alarm is worth another pass over the manifests of a table that is known to have work left.
	hasWorkLeft := rep.Status == outcome.Planned || errors.Is(stepErr, runner.ErrMaxDuration)
	if s.schedule.IsRunning() && ctx.Err() == nil && (!hasWorkLeft || s.schedule.IsOverdue(s.now)) {
		if err := s.finish(ctx, rep, stepErr); err != nil {
			s.target.Log.Warn().Err(err).Str("table", s.target.Name).Msg("cannot tell whether the sweep of deletes has finished")
		}
	}

	rep.SweepDue = s.schedule.DueAt()
	if s.saveErr != nil {
		rep.Notes = append(rep.Notes, "every run applies all deletes, because the progress of "+keyApplyDeletesEvery+" cannot be stored: "+outcome.OneLine(s.saveErr))
	}
}

// finish ends the running sweeps that have no files left. It reports an overdue sweep in rep.
func (s *deleteSweep) finish(ctx context.Context, rep *result.Step, stepErr error) (err error) {
	t := s.target
	if len(rep.Rounds) > 0 {
		if t.Table, err = commit.Begin(commitConfig(t), result.StepCompact, t.Table).Reload(ctx); err != nil {
			return err
		}
	}

	for s.schedule.IsRunning() {
		left, err := s.finder(s.schedule.OldestSequence()).FindLeft(ctx, s.target.Table, t.Table)
		if err != nil {
			return err
		}
		if left.IsEmpty() {
			s.schedule.Finish()
			s.save(ctx)
			continue
		}

		if s.schedule.IsOverdue(s.now) {
			overdue, err := s.explainUnfinished(ctx, t, left, failureOf(*rep, stepErr))
			rep.Overdue = append(rep.Overdue, overdue)
			return err
		}
		break
	}
	return nil
}

// save writes the record, except in a dry run. Unlike Target.DryRun, Runner.DryRun is false in the precheck, which is
// all that a run does with an idle table.
func (s *deleteSweep) save(ctx context.Context) {
	t := s.target
	if !t.Runner.DryRun && ownership.CheckManager(ctx, t.Table, t.Policy.AllowExternallyManaged) == nil {
		s.saveErr = s.schedule.Save(ctx)
	}
}

// finder returns the Finder of the sweep that began at a sequence number. It ignores compact.where, because the files
// that the condition leaves out keep their deleted rows too.
func (s *deleteSweep) finder(sequence int64) sweep.Finder {
	f := sweep.Finder{Plan: runner.Hooked(s.target.Runner, compact.Options{Plan: s.target.PlanOptions()}).Plan, TempDir: s.target.Runner.Budget.TempDir}
	f.Plan.SweepSequence = sequence
	f.Plan.Where = ""
	return f
}

// failureOf returns why a compaction has skipped files or failed, or "" if it has at most run out of time.
func failureOf(rep result.Step, err error) string {
	if problems := slices.Concat(rep.Skipped, rep.Failed); len(problems) > 0 {
		return problems[0].String()
	}
	if err != nil && !errors.Is(err, runner.ErrMaxDuration) {
		return outcome.OneLine(err)
	}
	return ""
}

// explainUnfinished describes the oldest running sweep, which is overdue and has the backlog left in t.Table. failure is
// the result of failureOf, if a compaction has just run.
func (s *deleteSweep) explainUnfinished(ctx context.Context, t runner.Target, left sweep.Backlog, failure string) (result.Overdue, error) {
	run := t.Runner.Commands.On("run", t.Name)
	o := result.Overdue{Policy: keyApplyDeletesEvery, Files: left.CountFiles(), Since: s.schedule.DueAt()}

	var err error
	selected := left
	if where := t.Policy.Compact.Where; where != "" {
		f := s.finder(s.schedule.OldestSequence())
		f.Plan.Where = where
		selected, err = f.Find(ctx, t.Table)
	}

	switch {
	case err == nil && selected.CountFiles() < left.CountFiles():
		o.Cause = "compact.where leaves out files that have deletes"
		o.Fix = "remove compact.where from the table's policy, and run " + run
	case left.Obstacle != "":
		o.Cause = "compactor cannot apply the deletes: " + left.Obstacle
		o.Fix = "rewrite the files with your engine, for example with Spark's rewrite_data_files and the option delete-file-threshold=1"
	case failure != "":
		o.Cause = "the compaction does not succeed: " + failure
		o.Fix = "correct that, and run " + run
	default:
		o.Cause = "no run has finished the sweep of deletes"
		o.Fix = "give the scheduled runs more time or rounds, and repeat this command until it leaves no work, or names an obstacle: " + run
	}
	return o, err
}

// FindOverdue reports a sweep of deletes that has been due for another period. It implements runner.OverdueFinder.
func (compactOp) FindOverdue(ctx context.Context, t runner.Target) ([]result.Overdue, error) {
	if t.Policy.Compact.ApplyDeletesEvery == 0 {
		return nil, nil
	}
	if view, err := t.OnBranch(t.Policy.Branch); err == nil { // Without that branch, the deletes of main stay.
		t = view
	}
	s, err := loadSweep(ctx, t)
	if err != nil || !s.schedule.IsOverdue(s.now) {
		return nil, err
	}
	if !s.schedule.IsRunning() {
		return s.findNotBegun(ctx)
	}

	left, err := s.finder(s.schedule.OldestSequence()).Find(ctx, t.Table)
	if err != nil || left.IsEmpty() {
		return nil, err
	}
	overdue, err := s.explainUnfinished(ctx, t, left, "")
	return []result.Overdue{overdue}, err
}

// findNotBegun reports an overdue sweep that no run has begun, if the table has deletes.
func (s *deleteSweep) findNotBegun(ctx context.Context) ([]result.Overdue, error) {
	t := s.target
	cutoff := s.now.Add(-2 * s.period)

	// Without a record, the policy may be new. If runs reach the table, the next one begins the first sweep.
	if !s.schedule.HasBegun() && t.LastRun(ctx, result.StepCompact).After(cutoff) {
		return nil, nil
	}
	left, err := s.finder(t.Table.Metadata().LastSequenceNumber()).Find(ctx, t.Table)
	if err != nil || left.IsEmpty() {
		return nil, err
	}

	o := result.Overdue{
		Policy: keyApplyDeletesEvery, Files: left.CountFiles(),
		Cause: "no run has begun the sweep of deletes",
		Fix:   "make sure that a scheduled run includes the table and has this policy, and run " + t.Runner.Commands.On("run", t.Name),
	}
	if s.schedule.HasBegun() {
		o.Since = s.schedule.DueAt()
	} else if isOld, err := left.HasDeletesFromBefore(ctx, t.Table, cutoff); !isOld || err != nil {
		return nil, err
	}
	return []result.Overdue{o}, nil
}
