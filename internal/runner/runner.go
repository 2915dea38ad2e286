// Package runner applies steps to many tables. It selects the tables, finds the idle ones with a cheap
// precheck, schedules the others, divides the memory and the time among them, and applies each
// table's policy. It knows a step only as an [Operation].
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
	"compactor/internal/catalog/ownership"
	"compactor/internal/config"
	"compactor/internal/gc"
	"compactor/internal/iceberg/filter"
	"compactor/internal/outcome"
	"compactor/internal/parquet/rowsort"
	"compactor/internal/report/progress"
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
	// ConfigFlag is the value of --config, if any, for suggested commands.
	ConfigFlag string
	// QuietWarnings means that Log omits warnings only because of --quiet.
	QuietWarnings bool
	// QuietErrors omits the errors of steps from the log, because the report shows them in the same place.
	QuietErrors bool
	// OnReport, if not nil, receives the full report of each call, of which the public API exposes only a part.
	OnReport func(report any)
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

	// A Go program keeps its catalog for many runs. A cached manifest would hide that the file has been lost since.
	if r.Catalog != nil {
		r.Catalog.Store().ClearCache()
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

// Template is the representation of a maintenance.Maintainer. The command converts one, because its settings also come from
// flags and the environment.
type Template struct{ runner *Runner }

// NewTemplate returns the template of runs with the settings of r.
func NewTemplate(r *Runner) *Template { return &Template{r} }

// NewRun calls [Runner.NewRun].
func (t *Template) NewRun(options ...any) (*Runner, error) { return t.runner.NewRun(options...) }

// Deliver passes a report to OnReport.
func (r *Runner) Deliver(report any) {
	if r.OnReport != nil {
		r.OnReport(report)
	}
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

// Job is a list of steps and the tables to apply them to.
type Job struct {
	Tables Tables
	Steps  []Operation
	// Configs replaces the policies of the run for some steps, by name.
	Configs map[string]*config.Config
	// Explicit is true if the command names a single step. The step then runs even if the policy
	// disables it, and fails if it does not apply to the table. With Tables.All, a table can still opt out.
	Explicit bool

	selection Selection
}

// isLocal reports whether no other process takes part in the job.
func (j Job) isLocal() bool {
	return !slices.ContainsFunc(j.Steps, func(op Operation) bool { return op.Traits().Distributed })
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
	r.warnUnmatchedGlobs(r.Log, j.selection)

	tables, errs := r.runTables(ctx, j)

	// A misspelled pattern can cost history. Only the reports show whether the run expires, because a
	// table's properties can enable the step.
	if r.QuietWarnings && slices.ContainsFunc(tables, ranExpiration) {
		r.warnUnmatchedGlobs(r.Log.Level(zerolog.WarnLevel), j.selection)
	}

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

// ranExpiration reports whether expiration was enabled for a table, even if no snapshot was due.
func ranExpiration(t result.Table) bool {
	return slices.ContainsFunc(t.Steps, func(s result.Step) bool { return s.Step == result.StepExpire && !s.IsDisabled() })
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
