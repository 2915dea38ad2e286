package maintenance

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/check"
	"compactor/internal/iceberg/branchview"
	"compactor/internal/outcome"
	"compactor/internal/repair"
	"compactor/internal/result"
	"compactor/internal/tableio"
)

// RepairDrops permits the fixes that change query results. The zero value permits none.
type RepairDrops = repair.Options

// RepairOptions configures Repair.
type RepairOptions struct {
	Drops    RepairDrops
	ReadData bool  // read all files, to correct record counts and column metrics
	DryRun   bool  // only plan, without acquiring the claim or writing
	Memory   int64 // memory budget in bytes; 0 means 1 GiB
	// Progress, if not nil, is called concurrently with counts of files.
	Progress func(activity string, done, total int)
}

// Repair checks the head of main, or of a branch from [OnBranch], and fixes what it can in one commit.
// The check runs without the claim. Under the claim, Repair plans again on the latest snapshot and
// confirms that the missing files are still missing. It deletes none of the table's files.
//
// The error wraps ErrBroken if errors remain, and ErrPartial if files could not be checked. A dry run
// predicts both. The error may also wrap ErrClaimHeld, ErrClaimLost, ErrConflict, ErrAmbiguous,
// ErrIntegrity, ErrSkipped or ErrStopped. The report is valid even with an error. Calling Repair again is safe.
func (m *Maintainer) Repair(ctx context.Context, tbl *table.Table, o RepairOptions) (result.Step, error) {
	s := &repairStep{step: m.newStep(result.StepRepair, tbl), opts: o}
	if err := s.run(ctx, tbl); err != nil {
		return s.end(ctx, err)
	}

	remaining := s.conclude()
	rep, _ := s.end(ctx, nil)
	return rep, remaining
}

type repairStep struct {
	step

	opts    RepairOptions
	planner *repair.Planner
	plan    *repair.Plan
	staged  table.TableCommit // of plan
}

func (s *repairStep) run(ctx context.Context, tbl *table.Table) error {
	o := check.Options{Ref: s.branch, ForRepair: true, FindIntact: true, Memory: s.opts.Memory, Progress: s.opts.Progress}
	o.Reload = func(ctx context.Context) (*table.Table, error) { return s.loadSameTable(ctx, s.ident, s.identity) }
	if s.opts.ReadData {
		o.ReadData = 1
	}
	checked, err := check.Table(ctx, branchview.Main(tbl), o)
	if err != nil {
		return fmt.Errorf("check %s: %w", tableName(tbl), err)
	}

	// The check may have taken long enough for its snapshot to expire.
	if tbl, err = s.reload(ctx); err != nil {
		return err
	}
	files, err := tableio.Open(ctx, tbl)
	if err != nil {
		return err
	}
	s.planner = repair.NewPlanner(ctx, files, checked.Findings, s.opts.Drops)
	s.rep.Repair = &s.planner.Unchanged("").Repair // A step that fails reports no fixes.
	if s.plan, err = s.planner.Plan(ctx, tbl); err != nil {
		return err
	}
	if len(s.plan.Fixes) == 0 {
		return context.Cause(ctx)
	}

	if err := s.checkWritable(ctx, tbl); err != nil || s.opts.DryRun {
		return err
	}
	return s.runRound(ctx, 1, s.prepare)
}

// prepare is the step's prepareFunc. The step is its own rebaser.
func (s *repairStep) prepare(ctx context.Context, tbl *table.Table, rep *result.Round) (_ *preparedCommit, err error) {
	if s.plan, err = s.planner.Plan(ctx, tbl); err != nil || len(s.plan.Fixes) == 0 {
		return nil, err
	}

	return &preparedCommit{
		change:  repairChange{snapshotChange{result.StepRepair}, s.plan},
		stage:   func(context.Context, *table.Table) (table.TableCommit, error) { return s.staged, nil },
		rebaser: s,
		onCommit: func(res commitResult) {
			if s.plan.Operation != "" {
				rep.SnapshotID = &res.snapshotID
			}
		},
	}, nil
}

// verify confirms the findings, writes the plan's files and reads them back.
func (s *repairStep) verify(ctx context.Context, tbl *table.Table) error {
	storage, err := tableio.Open(ctx, tbl)
	if err != nil {
		return err
	}
	if err := s.plan.Confirm(ctx, storage); err != nil {
		return err
	}

	s.staged, err = s.plan.Stage(ctx, s.files, time.Now(), s.snapshotSummary(result.StepRepair))
	if errors.Is(err, repair.ErrMismatch) {
		err = outcome.WithClass(outcome.ErrIntegrity, nil, err)
	}
	if err != nil {
		return fmt.Errorf("repair %s: %w", tableName(tbl), err)
	}
	if file := nearestStatistics(tbl.Metadata(), currentHead(tbl)); file != nil && slices.Contains(s.plan.Statistics, file.StatisticsPath) {
		s.statisticsRejected = true
	}
	return nil
}

func (s *repairStep) rebase(ctx context.Context, tbl *table.Table) error {
	next, err := s.plan.Rebase(ctx, tbl)
	if err != nil {
		return err
	}
	if len(next.Fixes) == 0 || next.Operation != s.plan.Operation {
		return fmt.Errorf("another writer changed the files to repair: %w", outcome.ErrConflict)
	}

	s.plan = next
	return s.verify(ctx, tbl)
}

func (s *repairStep) unusedFiles(superseded []string) []string { return s.plan.Unused(superseded) }

// conclude reports the plan, and returns the error for the problems that it leaves.
func (s *repairStep) conclude() (remaining error) {
	rep := s.plan.Repair
	s.rep.Repair, s.rep.Reason = &rep, repairReason(s.plan, s.opts)

	switch {
	case slices.ContainsFunc(rep.Remaining, func(p result.Problem) bool { return p.Severity == string(check.Error) }):
		remaining = fmt.Errorf("%s: %w", s.rep.Reason, outcome.ErrBroken)
	case slices.ContainsFunc(rep.Remaining, func(p result.Problem) bool { return p.Kind == string(check.Unchecked) }):
		remaining = fmt.Errorf("some files could not be checked: %w", outcome.ErrPartial)
	}

	switch fixes := len(rep.Fixes) > 0; {
	case fixes && s.opts.DryRun:
		s.rep.Status = outcome.Planned
	case fixes && remaining == nil:
		s.rep.Status = outcome.Done
	case fixes:
		s.rep.Status = outcome.Partial
	case remaining == nil:
		s.rep.Status = outcome.NothingToDo
	default:
		s.rep.Status = outcome.Skipped
	}
	return remaining
}

// repairChange is a change that adds a snapshot, removes statistics, or both.
type repairChange struct {
	snapshotChange

	plan *repair.Plan
}

func (c repairChange) allows(action, ref string) bool {
	return c.snapshotChange.allows(action, ref) || action == table.UpdateRemoveStatistics || action == table.UpdateRemovePartitionStatistics
}

func (c repairChange) isApplied(ctx context.Context, m *Maintainer, req commitRequest, current *table.Table) (bool, int64, error) {
	if c.plan.Operation == "" {
		return len(repair.RemoveStatistics(current, c.plan.Statistics...)) == 0, 0, nil
	}
	return c.snapshotChange.isApplied(ctx, m, req, current)
}
