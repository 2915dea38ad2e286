// Package runner applies steps to many tables. It selects the tables, finds the idle ones with a cheap
// precheck, orders the others by need, divides the memory and the time among them, and applies each
// table's policy. It knows a step only as a [Step], which the command line builds.
package runner

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/apache/iceberg-go/table"
	"github.com/rs/zerolog"
	"golang.org/x/sync/errgroup"

	"compactor/internal/catalog"
	"compactor/internal/config"
	"compactor/internal/outcome"
	"compactor/internal/ownership"
	"compactor/internal/progress"
	"compactor/internal/result"
)

// Runner holds what the tables of one run share.
type Runner struct {
	Config   *config.Config
	Catalog  *catalog.Catalog
	Index    *ownership.Index // receives the tables that are listed and loaded
	Budget   *Budget
	RunID    string
	DryRun   bool
	Log      zerolog.Logger
	Progress *progress.Sink // may be nil unless steps run
	// QuietErrors omits the errors of steps from the log, because the report shows them in the same place.
	QuietErrors bool
	// MetadataLocation, if set, is the version of the job's only table that is loaded instead of the current one.
	MetadataLocation string

	causes *sync.Map // of the failures so far; set by Run
}

// Step is a maintenance operation that can be applied to any table.
type Step struct {
	Name string
	Run  func(context.Context, Target) (result.Step, error)

	// Enabled returns the policy's switch for the step. Nil means that the step has none.
	Enabled func(*config.Policy) *bool
	// Reclaimable, if not nil, estimates the bytes that the step would free. It reads nothing.
	Reclaimable func(Target) int64
	// Recovers is true if the step also runs on a disabled table, as operators need while they recover it.
	Recovers bool
	// RestoreMetadata, if not nil, is called for a table that the catalog failed to load with loadErr. It returns either
	// the error to report, or the result of a step of its own that has made the table loadable.
	RestoreMetadata func(ctx context.Context, cat *catalog.Catalog, ident table.Identifier, loadErr error) (result.Step, error)
	// FollowsBranch is true if the step works on the policy's branch rather than on main.
	FollowsBranch bool
	// TakesTurns is true if the step can stop between rounds and be resumed. It must be the job's first.
	TakesTurns bool
	Precheck   Precheck
}

// Job is a list of steps and the tables to apply them to.
type Job struct {
	Tables Selection
	Steps  []Step
	// Explicit is true if the command names a single step. The step then runs even if the policy
	// disables it, and fails if it does not apply to the table.
	Explicit bool
	// Local is true if no other process takes part, so that idle tables can be left out.
	Local bool

	resumed bool // the job continues a step that takes turns
}

// Run applies the job's steps to every selected table, and continues after a table fails. It returns one
// result and one error per table, neediest first. If err is not nil, no table was selected.
func (r *Runner) Run(ctx context.Context, j Job) (tables []result.Table, errs []error, err error) {
	idents, failures, err := r.Select(ctx, &j.Tables)
	if err != nil {
		return nil, nil, outcome.WithCancelCause(ctx, err)
	}
	r.warnUnmatchedGlobs(j.Tables)

	r.causes = &sync.Map{}
	tables, errs = r.runTables(ctx, idents, j)
	for _, f := range failures {
		err := outcome.WithCancelCause(ctx, fmt.Errorf("list tables: %w", f.Err))
		namespace := result.Table{Table: f.Name, Steps: []result.Step{}, Error: err.Error()}
		namespace.Cause = soleCause([]error{err})
		namespace.Close(err)
		tables, errs = append(tables, namespace), append(errs, err)
	}
	return tables, errs, nil
}

// tableRun is the state of one table in a run.
type tableRun struct {
	ident         table.Identifier
	benefit       float64   // see result.Plan.Benefit
	lastCompacted time.Time // zero if compactor has never compacted the table

	idle   bool // see precheckTables
	turn   turn // the latest turn
	report result.Table
	errs   []error // one for each step that ran, then any error of the table itself
}

// runTables runs a job on the tables. It returns one report and one error per table, neediest first.
func (r *Runner) runTables(ctx context.Context, idents []table.Identifier, j Job) (reports []result.Table, errs []error) {
	runs := make([]*tableRun, len(idents))
	for i, ident := range idents {
		runs[i] = &tableRun{ident: ident}
	}

	r.Budget.Divide(len(runs), r.Log)
	if len(runs) > 1 {
		r.precheckTables(ctx, runs, j)
		slices.SortStableFunc(runs, compareNeed)
	}

	queue := slices.DeleteFunc(slices.Clone(runs), func(run *tableRun) bool { return run.idle })
	if idle := len(runs) - len(queue); idle > 0 {
		r.Log.Info().Int("idle", idle).Int("tables", len(runs)).Msg("tables checked")
	}
	if r.Budget.HasDeadline() {
		queue = fairOrder(queue)
	}

	ForEachTable(r.Budget.ParallelTables, queue, func(i int, run *tableRun) {
		run.turn = r.nextTurn(len(queue)-i, len(j.Steps) > 1)
		run.report, run.errs = r.runTable(ctx, run.ident, j, &run.turn)
		if len(runs) > 1 && !run.report.FoundNoWork() {
			r.Log.Info().Str("table", run.report.Table).Str("status", string(run.report.Status)).
				Int("exit_code", run.report.ExitCode).Int("tables", len(runs)).Msg("table ended")
		}
	})
	r.resumeCompactions(ctx, queue, j)

	reports, errs = make([]result.Table, len(runs)), make([]error, len(runs))
	for i, run := range runs {
		reports[i], errs[i] = run.report, outcome.MostSevere(run.errs...)
	}
	return reports, errs
}

// ForEachTable starts the calls of do in order, at most limit at a time. Unlike parallel.ForEach, it
// continues after a cancellation, because every table needs a report.
func ForEachTable[T any](limit int, tables []T, do func(int, T)) {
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
