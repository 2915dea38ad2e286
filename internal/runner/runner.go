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
	"compactor/internal/textfmt"
	"compactor/internal/version"
	"compactor/pkg/claim"
)

// Runner runs jobs, and holds the configuration, connections and budget that all tables of a run share. Call NewRun to
// get the copy for one run.
type Runner struct {
	Config   *config.Config
	Catalog  *catalog.Catalog
	Claimer  claim.Claimer // may be nil unless steps change tables
	Budget   Budget
	DryRun   bool
	Log      zerolog.Logger
	Progress *progress.Sink // may be nil
	// Commands builds the commands that reports and errors suggest to the operator.
	Commands textfmt.Commands
	// QuietWarnings is true if Log omits warnings only because of --quiet. Those of Alert are then logged anyway.
	QuietWarnings bool
	// QuietErrors omits the errors of steps from the log. It is set if the log and the report go to the same
	// destination, where each error would appear twice.
	QuietErrors bool
	// TestHook, if not nil, receives a pointer to each dependency and each options struct of a step, and
	// may change it. Tests inject faults through it, and reach limits with small tables.
	TestHook func(pointer any)

	// NewRun sets the remaining fields.
	RunID   string
	Started time.Time
	// costBefore is what the process had used when the run started.
	costBefore result.Cost
	// Index records the tables that the run lists and loads, for the searches for other users of a table's files.
	Index   *ownership.Index
	Deletes *gc.Budget // how many files the run may still delete; nil means no limit
	// causes is the set of causes for which steps have failed so far. Only the first failure with each cause is logged.
	causes *sync.Map
	// warned is the set of ignored settings and unmatched patterns that have been logged.
	warned *sync.Map

	// nearMisses holds the patterns that were probably meant for a chosen table, but match none. Select sets it.
	nearMisses []config.NearMiss
	// unmatched holds the other patterns that match none of the tables that Select has named or listed.
	unmatched []config.NearMiss

	// readOnly holds the tables that ColdFront has adopted read-only. Other systems write them without the claim, so
	// the run treats them as disabled. FindReadOnlyTables sets it.
	readOnly claim.ReadOnlyTables

	// claimSlots limits the claims of a job whose tables share the memory. Otherwise it is nil.
	claimSlots *claimSlots
}

// NewRun returns a copy of r for one run, with a run ID, a start time, the defaults of its budget, and a deadline if
// Budget.MaxDuration is set. If r already has a run ID, a start time or a deadline, the copy keeps it. options override
// the configuration; see [config.Config.WithOptions]. If they are invalid, the error wraps ErrUsage.
func (r *Runner) NewRun(options ...any) (*Runner, error) {
	cfg, err := r.Config.WithOptions(options...)
	if err != nil {
		return nil, outcome.Mark(outcome.ErrUsage, err)
	}

	// A Go program keeps its catalog for many runs. A cached manifest would hide that the file has been lost since.
	if r.Catalog != nil {
		r.Catalog.Store().ClearCache()
		r.Progress.ShowTraffic(r.Catalog.Store().Traffic)
	}

	run := *r
	run.Config = cfg
	run.RunID = cmp.Or(r.RunID, uuid.NewString())
	run.Started = cmp.Or(r.Started, time.Now().UTC())
	if r.Started.IsZero() { // The command's run includes the start of the process.
		run.costBefore = r.costSoFar()
	}
	run.Index = &ownership.Index{}
	run.causes = &sync.Map{}
	run.warned = &sync.Map{}
	run.Budget.start()
	if r.Budget.MaxDeletes > 0 {
		run.Deletes = gc.NewBudget(r.Budget.MaxDeletes)
	}
	return &run, nil
}

// Alert starts a warning that --quiet does not hide, so that cron mails it.
func (r *Runner) Alert() *zerolog.Event {
	log := r.Log
	if r.QuietWarnings {
		log = log.Level(zerolog.WarnLevel)
	}
	return log.Warn()
}

// Hooked lets the runner's TestHook change value, and returns the result. Without a hook, as in production, it returns
// value unchanged.
func Hooked[T any](r *Runner, value T) T {
	if r.TestHook != nil {
		r.TestHook(&value)
	}
	return value
}

// LoadConfig is like config.Load, but also checks the syntax of filters and of lists of columns. The error wraps
// ErrUsage, unless it is a failure to read ColdFront's settings from PostgreSQL.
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
	// Prepare, if not nil, precedes the steps on each table.
	Prepare Preparation
	// Configs has, by step name, a configuration that replaces that of the run for one step, because the step was given
	// options of its own.
	Configs map[string]*config.Config
	// Explicit is true if the caller has asked for these steps in particular, as "compactor expire" and
	// Maintainer.Apply do, and false for a scheduled run. A step then runs even if the policy does not enable it, and
	// fails if it does not apply to the table. A table that Tables.All or a glob selects can still opt out of a step.
	Explicit bool

	selection Selection // the expansion of Tables; set by Runner.Run
	// sharesMemory is true if small tables are worked on concurrently, and the others alone; see Runner.mayShare.
	sharesMemory bool
}

// jobFor returns j with the steps that it has for one table.
func (r *Runner) jobFor(ident table.Identifier, j Job) Job {
	if !j.Explicit {
		j.Steps = r.ScheduledFor(ident, j.Steps)
	}
	return j
}

// hasAccess reports whether a step of the job has the given Traits.Access.
func (j Job) hasAccess(access Access) bool {
	return slices.ContainsFunc(j.Steps, func(op Operation) bool { return op.Traits().Access == access })
}

// isLocal reports whether this process does the whole job, which means that no step is part of a distributed
// compaction.
func (j Job) isLocal() bool {
	return !slices.ContainsFunc(j.Steps, func(op Operation) bool { return op.Traits().Distributed })
}

// Report is the result of a job.
type Report struct {
	result.Run

	Errs map[string]error        `json:"-"` // the most severe error of each table, or nil, by table name
	Gone func(table string) bool `json:"-"` // reports whether a table was dropped or excluded; see Runner.Gone
}

// NewReport returns the report of a run that began at started and ends now. err, which may be nil, determines the exit
// code. The report lists no tables yet.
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

// Run applies the job's steps to every selected table, and continues after a table fails. It returns the report and the
// most severe error of any table. The report is nil if the run fails before it starts on the tables, for example
// because none is selected.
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
	r.recordImporters(ctx, j.selection)

	// A namespace that could not be listed is reported like a failed table, because its tables were not maintained.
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
	if !r.DryRun && r.Claimer != nil {
		rep.ClaimMode = string(r.Claimer.Mode())
	}
	rep.Tables = tables
	rep.Totals = rep.CountTotals()
	rep.WorkLeft = rep.CountWorkLeft()
	rep.Cost = r.costSoFar().Since(r.costBefore)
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
	// last tells which earlier run last worked on the table, and how that work ended, for the order of the tables. It
	// comes from the hint, and is zero if none was read.
	last attempt
	// idle is true if a dry run before the work (precheckTables) has found that no step has work. report is then
	// complete, and the table is not scheduled.
	idle bool
	// isSmall is true if that dry run has shown that the table can share the memory with others. location is then the
	// table's canonical location.
	isSmall  bool
	location string

	report result.Table
	errs   []error // one for each step that ran, then any error of the table itself
}

// runTables runs a job on its selected tables: it finds the idle tables, orders the others, and works on those. It
// returns one report and one error, which may be nil, per table, in the order of the selection.
func (r *Runner) runTables(ctx context.Context, j Job) (reports []result.Table, errs []error) {
	runs := make([]*tableRun, len(j.selection.Chosen))
	for i, ident := range j.selection.Chosen {
		runs[i] = &tableRun{ident: ident}
	}

	j.sharesMemory = len(runs) > 1 && r.mayShare(j)
	if j.sharesMemory {
		r.claimSlots = newClaimSlots(r.Claimer)
	}
	r.Budget.Divide(len(runs), r.Log)
	r.Progress.SetTables(len(runs))
	if len(runs) > 1 {
		r.precheckTables(ctx, runs, j)
	}

	// Work on the tables that are not idle. A table is told if others are queued behind it, so that it leaves them
	// time.
	queue := schedule(runs, r.Started)
	if idle := len(runs) - len(queue); idle > 0 {
		r.Log.Info().Int("idle", idle).Int("tables", len(runs)).Msg("tables checked")
	}
	r.forEachTurn(ctx, queue, j, func(i int, turn turn) {
		r.Progress.NextTable()
		run := queue[i]
		run.report, run.errs = r.runTable(ctx, run.ident, r.jobFor(run.ident, j), turn)

		// Log a failure right away, because there is no report if a later table kills the process.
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

// ForEachTable calls do with the index and value of each element of tables, and waits for all calls. The calls start in
// order, at most limit at a time. Unlike parallel.ForEach, it continues after a cancellation, because every table needs
// a report.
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
