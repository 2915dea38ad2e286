package maintenance

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/apache/iceberg-go/table"
	"github.com/rs/zerolog"

	"compactor/internal/catalog"
	"compactor/internal/catalog/ownership"
	"compactor/internal/check"
	"compactor/internal/commit"
	"compactor/internal/gc"
	"compactor/internal/iceberg/sortorder"
	"compactor/internal/iceberg/support"
	"compactor/internal/inspect"
	"compactor/internal/outcome"
	"compactor/internal/parallel"
	"compactor/internal/redact"
	"compactor/internal/report"
	"compactor/internal/result"
	"compactor/internal/runner"
	"compactor/internal/step/expire"
	"compactor/internal/store"
	"compactor/internal/tablename"
	"compactor/internal/textfmt"
	"compactor/internal/version"
)

// InspectOptions configures [Maintainer.Inspect].
type InspectOptions struct {
	// Branch is the branch to inspect. The default is main.
	Branch string `key:"defaults.branch"`
	// Where counts only the files that may match a SQL condition.
	Where string `key:"defaults.compact.where"`
	// EstimateOrphans lists each table's location.
	EstimateOrphans bool
	// History reads earlier snapshots, for the charts of [InspectReport.WriteHTML].
	History bool
}

// InspectReport is the result of [Maintainer.Inspect].
type InspectReport struct {
	Tables []Health // those that could be read; the table that gains most from compaction comes first

	raw *inspect.Report
}

// Health describes the files of one table. The JSON report has more details.
type Health struct {
	Table string // namespace.table

	DataFiles, SmallFiles int64
	DeleteFiles           int64 // including deletion vectors
	Manifests, Snapshots  int
	DataBytes             int64
	ReclaimableBytes      int64    // by expiration and, with EstimateOrphans, by orphan removal
	ScanCost              float64  // an estimate for a full scan, as a multiple of that after a rewrite; 0 if unknown
	Due                   []string // the steps for which Run would find work, such as "compact"
	Postponed             []string // the steps whose work Run would leave undone, for example until a branch is published
}

func newHealth(h inspect.Health) Health {
	out := Health{
		Table:     h.Table,
		DataFiles: h.Data.Files, SmallFiles: h.Data.SmallFiles,
		DeleteFiles: h.Deletes.PositionFiles + h.Deletes.Vectors + h.Deletes.EqualityFiles,
		Manifests:   h.Manifests.Count, Snapshots: h.Snapshots.Count,
		DataBytes: h.Data.Bytes, ReclaimableBytes: h.Storage.Reclaimable,
		ScanCost: h.ScanCost,
	}
	for _, step := range h.Steps {
		if step.Due {
			out.Due = append(out.Due, step.Step)
		}
		if step.Postponed != "" {
			out.Postponed = append(out.Postponed, step.Step)
		}
	}
	return out
}

// MarshalJSON returns the JSON report of "compactor inspect", or null if the inspection did not finish.
func (r InspectReport) MarshalJSON() ([]byte, error) { return marshalRedacted(r.raw) }

// WriteHTML writes the self-contained page of "compactor inspect --html".
func (r InspectReport) WriteHTML(w io.Writer) error {
	d := cmp.Or(r.raw, &inspect.Report{})
	return inspect.Page{Version: d.Version, At: d.At, Tables: d.Tables, Failed: d.Failed}.WriteHTML(w)
}

// Inspect reports the health of tables and what Run would do. It reads only metadata, and acquires no claim. It
// continues after a table fails, and returns the most severe error of any table. The report is valid even with an error.
func (m *Maintainer) Inspect(ctx context.Context, tables Tables, o InspectOptions) (rep InspectReport, err error) {
	defer markStopped(ctx, &err)
	r, err := m.newRun(o)
	if err != nil {
		return rep, err
	}
	r.DryRun = true
	selection, err := r.Select(ctx, runner.Tables(tables))
	if err == nil {
		err = r.FindReadOnlyTables(ctx)
	}
	if err != nil {
		return rep, err
	}

	doc := &inspect.Report{Program: "compactor", Version: version.Get().Version, At: r.Budget.Now().UTC(), Tables: []inspect.Health{}}
	var errs []error
	for _, failure := range selection.Failures {
		doc.Failed = append(doc.Failed, inspect.Failure{Table: failure.Name, Error: redact.String(failure.Err.Error())})
		errs = append(errs, failure.Err)
	}

	healths, tableErrs := inspector{r, o}.inspectConcurrently(ctx, selection.Chosen)
	for n, ident := range selection.Chosen {
		h, err := healths[n], tableErrs[n]
		name := tablename.String(ident)
		if runner.LacksBranch(err) && !selection.IsNamed(ident) {
			doc.Skipped = append(doc.Skipped, inspect.SkippedTable{Table: name, Reason: err.Error()})
			continue
		}
		if err != nil {
			doc.Failed = append(doc.Failed, inspect.Failure{Table: name, Error: redact.String(report.TableError(name, err))})
			errs = append(errs, err)
			continue
		}
		doc.Tables = append(doc.Tables, h)
	}

	if ctx.Err() != nil {
		return rep, context.Cause(ctx) // Errors caused by cancellation are not table failures.
	}
	worst := outcome.MostSevere(errs...)
	doc.Tables = inspect.Ranked(doc.Tables)
	doc.ExitCode = outcome.Of(worst).ExitCode
	r.Deliver(doc)

	rep.raw = doc
	for _, h := range doc.Tables {
		rep.Tables = append(rep.Tables, newHealth(h))
	}
	return rep, worst
}

// inspector inspects the tables of a dry run.
type inspector struct {
	runner *runner.Runner
	opts   InspectOptions
}

// inspectConcurrently returns the health or the error of each table. Tables that are too large for a
// check are inspected afterward, one at a time.
func (i inspector) inspectConcurrently(ctx context.Context, idents []table.Identifier) ([]inspect.Health, []error) {
	healths := make([]inspect.Health, len(idents))
	errs := make([]error, len(idents))
	done := make([]bool, len(idents))
	i.runner.Progress.SetTables(len(idents))
	if concurrent, memory := i.runner.PrecheckBudget(len(idents)); concurrent > 1 {
		runner.ForEachTable(concurrent, idents, func(n int, ident table.Identifier) {
			tgt, err := i.runner.LoadForPrecheck(ctx, ident, memory)
			if err != nil {
				errs[n] = err
				done[n] = !errors.Is(err, store.ErrReadLimit)
			} else if tgt.ManifestsFit(ctx, memory) {
				healths[n], errs[n] = i.inspectTable(ctx, tgt, memory)

				// A skipped estimate of orphans may only have lacked memory.
				orphans := healths[n].Orphans
				done[n] = orphans == nil || orphans.Reason == "" || orphans.Limitation != ""
			}
			if done[n] {
				i.runner.Progress.NextTable()
			}
		})
	}

	for n, ident := range idents {
		if done[n] || ctx.Err() != nil {
			continue
		}
		i.runner.Progress.NextTable()
		var tgt runner.Target
		if tgt, errs[n] = i.runner.Load(ctx, ident); errs[n] == nil {
			healths[n], errs[n] = i.inspectTable(ctx, tgt, i.runner.Budget.Memory)
		}
	}
	return healths, errs
}

func (i inspector) inspectTable(ctx context.Context, tgt runner.Target, orphanMemory int64) (_ inspect.Health, err error) {
	defer parallel.Recover(&err)
	task := i.runner.Progress.StartPhase(tgt.Name, "inspecting")
	defer task.Done()

	ctx = tgt.Runner.TableContext(ctx, tgt.Table.Identifier())
	view, err := tgt.OnBranch(tgt.Policy.Branch)
	if runner.LacksBranch(err) && tgt.MainNeglected() != "" {
		view, err = tgt.OnBranch(table.MainBranch)
	}
	if err != nil {
		return inspect.Health{}, err
	}

	if _, err := checkColumnFlags(tgt, result.StepCompact); err != nil {
		return inspect.Health{}, err
	}

	h, err := measureHealth(ctx, view)
	if err != nil {
		return h, fmt.Errorf("%s: %w", tgt.Name, check.Suggest(err, tgt.Name))
	}
	h.Table = tgt.Name
	if i.opts.History {
		h.History = inspect.HistoryPoints(ctx, view.Table)
	}
	if i.opts.EstimateOrphans {
		if err := addListing(ctx, view, orphanMemory, &h); err != nil {
			return h, fmt.Errorf("%s: estimate orphans: %w", tgt.Name, err)
		}
	}
	predictSteps(ctx, tgt, &h)
	return h, nil
}

// measureHealth inspects the data files that match --where, using the size thresholds and the sort order of the
// table's policy.
func measureHealth(ctx context.Context, t runner.Target) (inspect.Health, error) {
	_, where := t.Runner.Config.FlagOf("defaults.compact.where")
	p := t.Policy
	forecast := forecastExpiration(t, t.Runner.Budget.Now())
	return inspect.Table(ctx, t.Table, inspect.Options{
		Expiring: forecast.Expiring, ForStreams: forecast.ForStreams, BlockedBy: forecast.BlockedBy,
		TargetFileSize: int64(p.Compact.TargetFileSize), MinFileSize: int64(p.Compact.MinFileSize), MaxFileSize: int64(p.Compact.MaxFileSize),
		MinInputFiles: p.Compact.MinInputFiles, RequireGain: planOptions(t).RequireGain,
		ManifestSize: int64(p.Manifests.TargetSize), Where: where, Now: t.Runner.Budget.Now(),
		Order: sortorder.Request{Strategy: p.Compact.Strategy, SortBy: p.Compact.SortOrder, ClusterBy: p.Compact.ClusterBy}, Memory: t.Memory,
	})
}

// predictSteps adds to h what a run would do, by planning each step from metadata alone.
func predictSteps(ctx context.Context, tgt runner.Target, h *inspect.Health) {
	tgt.ManifestsOnly = true
	for _, op := range scheduled(RunOptions{}) {
		name := op.Traits().Name
		switch name {
		case result.StepExpire:
			op = measuredExpiration{op, h.ExpirableBytes()}
		case result.StepOrphans:
			op = countedOrphans{op, h.Orphans}
		}

		rep, disabled := tgt.Disabled(op)
		v := inspect.StepPrediction{Step: name, Reason: rep.Reason, Disabled: disabled}
		if !disabled {
			rep, err := predictStep(ctx, tgt, op, *h)
			v.Due = err == nil && rep.Status == outcome.Planned
			v.Fails = err != nil
			v.Reason = tablename.EscapeAndJoinLines(rep.Reason)
			v.Postponed = tablename.EscapeAndJoinLines(rep.Wait)
			v.Notes = rep.Notes
			v.Unknown = name == result.StepOrphans && h.Orphans == nil && rep.Status == outcome.NothingToDo
			if err != nil {
				v.Reason = tablename.EscapeAndJoinLines(cmp.Or(rep.Reason, err.Error()))
			}
			isUnplanned := rep.Wait != "" && rep.Plan == nil
			if name == result.StepCompact && !isUnplanned { // The effect of the plan replaces the estimate.
				plan := cmp.Or(rep.Plan, &result.Plan{})
				c := &h.Compaction
				c.FilesAfter = c.FilesBefore - int64(plan.Total.Files-plan.Total.Outputs)
				c.RequestsAfter = c.RequestsBefore - int64(plan.FilesSaved())
				c.Bytes = plan.Total.Bytes
				c.Repartitions = plan.Total.Repartitions
				c.Benefit = plan.Benefit()
			}
		}
		h.Steps = append(h.Steps, v)
	}
}

func predictStep(ctx context.Context, t runner.Target, op runner.Operation, h inspect.Health) (result.Step, error) {
	name := op.Traits().Name
	switch err := t.ValidateProperties(name); {
	case err != nil:
		return result.Step{}, err
	case name == result.StepCompact && canEstimateCompaction(t, h):
		return estimateCompaction(h), nil
	}
	return t.RunIfApplicable(ctx, op)
}

// largeTableFiles is the number of data files from which planning takes seconds.
const largeTableFiles = 100_000

// canEstimateCompaction reports whether a table is large, and its small files decide whether compaction is due.
// A table with equality deletes is always planned, because the plan may recommend a conversion.
func canEstimateCompaction(t runner.Target, h inspect.Health) bool {
	p, d := t.Policy.Compact, h.Deletes
	isRestricted := p.Where != "" || p.MinPartitionIdle > 0 || support.UnwritableReason(t.Table) != ""
	if h.Data.Files < largeTableFiles || d.EqualityFiles > 0 || isRestricted {
		return false
	}
	if mayWait := t.MainNeglected() != "" || commit.CheckPublished(t.Table) != nil; mayWait {
		return false
	}

	isDue := h.Compaction.FilesAfter < h.Compaction.FilesBefore
	hasOtherWork := d.PositionFiles+d.Vectors+h.Data.LargeFiles+h.Partitions.UnattributedFiles > 0 || h.Manifests.Corrupt > 0
	hasOrder := h.Sort.OrderID != table.UnsortedSortOrderID || p.SortOrder != "" || p.ClusterBy != ""
	return isDue || (!hasOtherWork && !hasOrder)
}

// estimateCompaction predicts the compact step from the counts of small files.
func estimateCompaction(h inspect.Health) result.Step {
	const caveat = " (estimated; compactor compact --dry-run prints the plan)"
	if saved := h.Compaction.FilesBefore - h.Compaction.FilesAfter; saved > 0 {
		plan := &result.Plan{Total: result.GroupTotals{Files: int(saved), Bytes: h.Compaction.Bytes}}
		return result.Step{Status: outcome.Planned, Plan: plan, Reason: "would leave " + textfmt.Count(saved, "fewer data file") + caveat}
	}
	return result.Step{Status: outcome.NothingToDo, Reason: "no partition has enough small files to merge" + caveat}
}

// measuredExpiration needs no estimate, because the storage was measured.
type measuredExpiration struct {
	runner.Operation
	bytes int64
}

func (e measuredExpiration) ReclaimableBytes(runner.Target) int64 { return e.bytes }

// countedOrphans predicts the orphans step from an estimate, which may be nil.
type countedOrphans struct {
	runner.Operation
	estimate *inspect.Orphans
}

func (op countedOrphans) Run(_ context.Context, t runner.Target) (result.Step, error) {
	if err := ownership.MayDelete(t.Table.Properties()); err != nil {
		return result.Step{}, err
	}

	rep := result.Step{Status: outcome.NothingToDo}
	switch o := op.estimate; {
	case o == nil:
		rep.Reason = "not checked; use --estimate-orphans to count orphan files"
	case o.Limitation != "":
		rep.Status = outcome.Skipped
		rep.Reason = o.Reason
	case o.Reason != "":
		return rep, errors.New(o.Reason)
	default:
		rep.Reason = fmt.Sprintf("%s older than %s (%s)", textfmt.Count(o.Files, "unreferenced file"), o.Age, textfmt.Bytes(o.Bytes))
		if o.Files > 0 {
			rep.Status = outcome.Planned
		}
	}
	return rep, nil
}

// addListing completes h with dry runs of expiration and orphan removal, ignoring the maximum orphan ratio.
// If orphan removal would skip the table, h.Orphans has a reason instead of counts.
func addListing(ctx context.Context, tgt runner.Target, memory int64, h *inspect.Health) error {
	tgt.Policy.Orphans.MaxRatio = 1
	tgt.Memory = memory
	tgt.Log = tgt.Log.Level(max(tgt.Log.GetLevel(), zerolog.WarnLevel)) // Do not log the dry runs as steps.

	// An expiration that would fail or keep its files frees nothing.
	var expired result.FileSweep
	if tgt.ValidateProperties(result.StepExpire) == nil {
		o := expireOp{}.options(tgt)
		o.SkipPurge = true
		if rep, err := expire.Run(ctx, commitConfig(tgt), tgt.Table, o); err == nil && rep.Expire.Files.LeftCode == 0 {
			expired = rep.Expire.Files
		}
	}

	rep, err := orphansOp{request: gc.OrphanOptions{Measure: true, Expiring: expired.Unreferenced}}.Run(ctx, tgt)
	r := rep.Orphans
	o := &inspect.Orphans{Age: tgt.Policy.Orphans.OlderThan.String(), Listed: r.Listed, ListedBytes: r.ListedBytes}
	switch {
	case errors.Is(err, outcome.ErrSkipped), errors.Is(err, outcome.ErrBroken):
		o.Reason = err.Error()
		o.Limitation = string(catalog.LimitationOf(err))
	case err != nil:
		return err
	default:
		o.Files = r.Found
		o.Bytes = r.FoundBytes
		o.Recent = r.Usage.OrphanFiles - r.Found
	}

	h.Orphans = o
	h.Storage.AddListing(inspect.Listing{Usage: r.Usage, Expired: expired.PlannedBytes, Orphans: o.Bytes, Purged: r.Trash.PurgedBytes})
	return nil
}
