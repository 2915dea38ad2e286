// Package runner applies steps to many tables. It selects the tables, finds the idle ones with a cheap
// precheck, schedules the others, divides the memory and the time among them, and applies each
// table's policy. It knows a step only as a [Step], which package action builds.
package runner

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/apache/iceberg-go/table"
	"github.com/google/uuid"
	"github.com/rs/zerolog"
	"golang.org/x/sync/errgroup"

	"compactor/internal/catalog"
	"compactor/internal/config"
	"compactor/internal/gc"
	"compactor/internal/iceberg/filter"
	"compactor/internal/iceberg/snapshot"
	"compactor/internal/outcome"
	"compactor/internal/ownership"
	"compactor/internal/parquet/rowsort"
	"compactor/internal/progress"
	"compactor/internal/result"
	"compactor/internal/version"
	"compactor/pkg/claim"
)

// Runner holds what the tables of one run share.
type Runner struct {
	Config   *config.Config
	Catalog  *catalog.Catalog
	Claimer  claim.Claimer // may be nil unless steps change tables
	Budget   Budget
	DryRun   bool
	Log      zerolog.Logger
	Progress *progress.Sink // may be nil
	// QuietErrors omits the errors of steps from the log, because the report shows them in the same place.
	QuietErrors bool
	// TestHook, if not nil, receives a pointer to each dependency and each options struct of a step, and
	// may change it. Tests inject faults through it, and reach limits with small tables.
	TestHook func(pointer any)

	// NewRun sets the remaining fields.
	RunID   string
	Started time.Time
	Index   *ownership.Index // receives the tables that are listed and loaded
	Deletes *gc.Budget       // nil means no limit
	causes  *sync.Map        // of the failures so far

	readOnly claim.ReadOnlyTables // see FindReadOnlyTables
}

// NewRun returns a copy of r that has the state of one run, and whose configuration includes the options; see
// [config.Config.WithOptions]. If r already has a run ID, a start time or a deadline, the copy keeps it.
func (r *Runner) NewRun(options ...any) (*Runner, error) {
	cfg, err := r.Config.WithOptions(options...)
	if err != nil {
		return nil, outcome.Mark(outcome.ErrUsage, err)
	}

	run := *r
	run.Config = cfg
	run.RunID = cmp.Or(r.RunID, uuid.NewString())
	run.Started = cmp.Or(r.Started, time.Now().UTC())
	run.Index = &ownership.Index{}
	run.causes = &sync.Map{}
	run.Budget.start()
	if r.Budget.MaxDeletes > 0 {
		run.Deletes = gc.NewBudget(r.Budget.MaxDeletes)
	}
	return &run, nil
}

// Hooked returns value as the runner's TestHook leaves it.
func Hooked[T any](r *Runner, value T) T {
	if r.TestHook != nil {
		r.TestHook(&value)
	}
	return value
}

// LoadConfig is like config.Load, but also checks the syntax of filters and of lists of columns. The error wraps
// ErrUsage, unless a server has failed.
func LoadConfig(src config.Source) (*config.Config, error) {
	src.Validators = map[string]func(string) error{
		"compact.where":      filter.Check,
		"manifests.where":    filter.Check,
		"compact.sort_order": rowsort.CheckSyntax,
		"compact.cluster_by": rowsort.CheckSyntax,
		"statistics.columns": func(raw string) error { _, err := rowsort.ParseNames(raw); return err },
	}

	cfg, err := config.Load(src)
	if server, ok := errors.AsType[*config.ServerError](err); ok {
		return nil, server
	}
	if err != nil {
		return nil, outcome.Mark(outcome.ErrUsage, err)
	}
	return cfg, nil
}

// Step is a maintenance operation that can be applied to any table.
type Step struct {
	Name string
	Run  func(context.Context, Target) (result.Step, error)

	// Config, if not nil, replaces the policies of the run for this step.
	Config *config.Config
	// Enabled returns the policy's switch for the step. Nil means that the step has none.
	Enabled func(*config.Policy) *bool
	// Reclaimable, if not nil, estimates the bytes that the step would free. It reads nothing.
	Reclaimable func(Target) int64
	// Recovers is true if the step also runs on a disabled table, as operators need while they recover it.
	Recovers bool
	// MetadataLocation, if set, is the version of the table that is loaded instead of the current one.
	MetadataLocation string
	// RestoreMetadata, if not nil, is called for a table that the catalog failed to load with loadErr. It returns either
	// the error to report, or the result of a step of its own that has made the table loadable.
	RestoreMetadata func(ctx context.Context, r *Runner, ident table.Identifier, loadErr error) (result.Step, error)
	// FollowsBranch is true if the step works on the policy's branch rather than on main.
	FollowsBranch bool
	// Distributed is true if other processes take part, so that an idle table cannot be left out.
	Distributed bool
	Precheck    Precheck
	// Recurrence, if not nil, lets the table's hint postpone the step in a scheduled run.
	Recurrence func(Target) Recurrence
	// FindCold, if not nil, returns the next value of Target.ColdManifests after the step has finished with rep.
	FindCold func(ctx context.Context, t Target, rep result.Step) (*snapshot.Cold, error)
}

// Job is a list of steps and the tables to apply them to.
type Job struct {
	Tables Tables
	Steps  []Step
	// Explicit is true if the command names a single step. The step then runs even if the policy
	// disables it, and fails if it does not apply to the table. With Tables.All, a table can still opt out.
	Explicit bool

	selection Selection
}

// isLocal reports whether no other process takes part in the job.
func (j Job) isLocal() bool {
	return !slices.ContainsFunc(j.Steps, func(st Step) bool { return st.Distributed })
}

// Report is the result of a job.
type Report struct {
	result.Run

	Errs map[string]error        `json:"-"` // of each table, by name
	Gone func(table string) bool `json:"-"` // see Runner.Gone
}

// NewReport returns a report without tables of a run that ends now with err.
func NewReport(started time.Time, err error) *Report {
	return &Report{Run: result.Run{
		Program:    "compactor",
		Version:    version.Get().Version,
		StartedAt:  started.UTC(),
		FinishedAt: time.Now().UTC(),
		ExitCode:   outcome.Of(ClassifyClaimError(err)).ExitCode,
		Tables:     []result.Table{},
	}}
}

// Run applies the job's steps to every selected table, and continues after a table fails. It returns
// the most severe error of any table. The report is nil if no table was selected.
func (r *Runner) Run(ctx context.Context, j Job) (*Report, error) {
	if !r.DryRun {
		if err := r.Catalog.CheckWritable(); err != nil {
			return nil, err
		}
	}
	var err error
	if j.selection, err = r.Select(ctx, j.Tables); err != nil {
		return nil, outcome.WithCancelCause(ctx, err)
	}
	if err := r.FindReadOnlyTables(ctx); err != nil {
		return nil, outcome.WithCancelCause(ctx, err)
	}
	r.warnUnmatchedGlobs(j.selection)

	tables, errs := r.runTables(ctx, j)
	for _, f := range j.selection.Failures {
		err := outcome.WithCancelCause(ctx, fmt.Errorf("list tables: %w", f.Err))
		namespace := result.Table{Table: f.Name, Steps: []result.Step{}, Error: err.Error()}
		namespace.Cause = soleCause([]error{err})
		namespace.Close(err)
		tables = append(tables, namespace)
		errs = append(errs, err)
	}

	worst := ClassifyClaimError(outcome.MostSevere(errs...))
	rep := NewReport(r.Started, worst)
	rep.RunID = r.RunID
	rep.DryRun = r.DryRun
	if !r.DryRun {
		rep.ClaimMode = string(r.Claimer.Mode())
	}
	rep.Tables = tables
	rep.Totals = rep.CountTotals()
	rep.WorkLeft = rep.CountWorkLeft()
	rep.Errs = map[string]error{}
	for i, t := range tables {
		rep.Errs[t.Table] = errs[i]
	}
	rep.Gone = r.Gone(j.selection, rep.Errs)
	return rep, worst
}

// tableRun is the state of one table in a run.
type tableRun struct {
	ident table.Identifier
	last  attempt // zero if the precheck did not get as far as the hint
	idle  bool    // see precheckTables

	report result.Table
	errs   []error // one for each step that ran, then any error of the table itself
}

// runTables runs a job. It returns one report and one error per table, in the order of the selection.
func (r *Runner) runTables(ctx context.Context, j Job) (reports []result.Table, errs []error) {
	runs := make([]*tableRun, len(j.selection.Chosen))
	for i, ident := range j.selection.Chosen {
		runs[i] = &tableRun{ident: ident}
	}

	r.Budget.Divide(len(runs), r.Log)
	r.Progress.SetTables(len(runs))
	if len(runs) > 1 {
		r.precheckTables(ctx, runs, j)
	}

	queue := schedule(runs, r.Started)
	if idle := len(runs) - len(queue); idle > 0 {
		r.Log.Info().Int("idle", idle).Int("tables", len(runs)).Msg("tables checked")
	}
	ForEachTable(r.Budget.ParallelTables, queue, func(i int, run *tableRun) {
		r.Progress.NextTable()
		run.report, run.errs = r.runTable(ctx, run.ident, j, len(queue)-i > r.Budget.ParallelTables)

		// There is no report if a later table kills the process.
		if t := run.report; i+1 < len(queue) && t.ExitCode != 0 && t.Status != outcome.Stopped && t.Cause == "" {
			r.Log.Info().Str("table", t.Table).Str("status", string(t.Status)).Int("exit_code", t.ExitCode).Msg("table needs attention")
		}
	})

	reports = make([]result.Table, len(runs))
	errs = make([]error, len(runs))
	for i, run := range runs {
		reports[i] = run.report
		errs[i] = outcome.MostSevere(run.errs...)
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
