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
	"compactor/internal/iceberg/branchview"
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
	// Where restricts the counts of data files to the files that may match a SQL condition.
	Where string `key:"defaults.compact.where"`
	// EstimateOrphans also counts orphan files and their bytes. That requires listing all files in each table's
	// location. Without it, the report leaves orphans out, and does not tell whether orphan removal is due.
	EstimateOrphans bool
	// History also reads earlier snapshots, so that [InspectReport.WriteHTML] can chart how each table has developed.
	History bool
}

// InspectReport is the result of [Maintainer.Inspect].
type InspectReport struct {
	// Tables has the tables that could be inspected. The table that would gain most from compaction comes first.
	Tables []Health

	raw *inspect.Report
}

// Health describes the files of one table. The JSON report has more details.
type Health struct {
	Table string // namespace.table

	// DataFiles is the number of live data files. SmallFiles is how many of them are below the minimum file size, which
	// is 75% of the target file size by default.
	DataFiles, SmallFiles int64
	// DeleteFiles is the number of live position delete files, equality delete files and deletion vectors.
	DeleteFiles          int64
	Manifests, Snapshots int
	DataBytes            int64
	// ReclaimableBytes is how many bytes an expiration would free now, even if the policy disables that step. With
	// InspectOptions.EstimateOrphans, it includes the bytes that orphan removal would free.
	ReclaimableBytes int64
	// ScanCost is the estimated work of a full scan, as a multiple of the work after a rewrite. For example, 2 means
	// that a rewrite would halve the work. It is 0 if unknown.
	ScanCost  float64
	Due       []string // the steps for which Run would find work, such as "compact"
	Postponed []string // the steps whose work is due but has to wait, for example for a publish
	Disabled  bool     // Run would skip the whole table
}

func newHealth(h inspect.Health) Health {
	out := Health{
		Table:     h.Table,
		DataFiles: h.Data.Files, SmallFiles: h.Data.SmallFiles,
		DeleteFiles: h.Deletes.PositionFiles + h.Deletes.Vectors + h.Deletes.EqualityFiles,
		Manifests:   h.Manifests.Count, Snapshots: h.Snapshots.Count,
		DataBytes: h.Data.Bytes, ReclaimableBytes: h.Storage.Reclaimable,
		ScanCost: h.ScanCost, Disabled: h.Disabled,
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

// Details returns the full report, or nil if the inspection did not finish. See [Report.Details].
func (r InspectReport) Details() *inspect.Report { return r.raw }

// MarshalJSON returns the JSON report of "compactor inspect", or null if the inspection did not finish.
func (r InspectReport) MarshalJSON() ([]byte, error) { return marshalRedacted(r.raw) }

// WriteHTML writes the self-contained page of "compactor inspect --html".
func (r InspectReport) WriteHTML(w io.Writer) error {
	return report.WriteHTML(w, *cmp.Or(r.raw, &inspect.Report{}))
}

// Inspect reports the health of tables and what Run would do. It reads only metadata, and acquires no claim. It
// continues after a table fails, and returns the most severe error of any table. The report is valid even with an
// error. A table that only a glob or All selects is skipped if it has been dropped, or has a limitation such as encryption.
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
	for _, t := range r.ReadTables(ctx, selection, inspector{r, o}.read) {
		switch {
		case t.Omission != nil && t.Omission.IsAbsent:
		case t.Omission != nil:
			doc.Skipped = append(doc.Skipped, inspect.SkippedTable{Table: t.Name, Reason: redact.String(t.Err.Error())})
		case t.Err != nil:
			doc.Failed = append(doc.Failed, inspect.Failure{Table: t.Name, Error: redact.String(report.TableError(t.Name, t.Err)), Cause: report.CauseOf(t.Err)})
			errs = append(errs, t.Err)
		default:
			doc.Tables = append(doc.Tables, t.Value)
		}
	}

	if ctx.Err() != nil {
		return rep, context.Cause(ctx) // Errors caused by cancellation are not table failures.
	}
	worst := outcome.MostSevere(errs...)
	doc.Tables = inspect.Ranked(doc.Tables)
	doc.ExitCode = outcome.Of(worst).ExitCode

	rep.raw = doc
	for _, h := range doc.Tables {
		rep.Tables = append(rep.Tables, newHealth(h))
	}
	return rep, worst
}

// inspector holds the runner and the options of one call of Inspect. The runner must be set to a dry run, because the
// inspector runs the real steps to predict their work.
type inspector struct {
	runner *runner.Runner
	opts   InspectOptions
}

// read loads and inspects one table. It returns store.ErrReadLimit if the table must be read alone.
func (i inspector) read(ctx context.Context, ident table.Identifier, a runner.Allowance) (inspect.Health, error) {
	if ctx.Err() != nil {
		return inspect.Health{}, context.Cause(ctx)
	}
	tgt, err := i.runner.LoadWithin(ctx, ident, a.Memory)
	if err != nil {
		return inspect.Health{}, err
	}
	if !a.IsAlone && !tgt.ManifestsFit(ctx, a.Memory) {
		return inspect.Health{}, store.ErrReadLimit
	}

	// An orphan estimate that was skipped for a reason other than a limitation may only have lacked memory.
	h, err := i.inspectTable(ctx, tgt, a.Memory)
	if o := h.Orphans; !a.IsAlone && o != nil && o.Reason != "" && o.Limitation == "" {
		return h, store.ErrReadLimit
	}
	return h, err
}

// inspectTable measures the health of one loaded table on its policy's branch, and predicts what each step of a
// scheduled run would do. orphanMemory is the memory budget in bytes for the orphan estimate. A panic is returned as an
// error, so that the other tables are still inspected.
func (i inspector) inspectTable(ctx context.Context, tgt runner.Target, orphanMemory int64) (_ inspect.Health, err error) {
	defer parallel.Recover(&err)
	task := i.runner.Progress.StartPhase(tgt.Name, "inspecting")
	defer task.Done()

	ctx = tgt.Runner.TableContext(ctx)
	view, err := tgt.OnBranch(tgt.Policy.Branch)
	// If the table's own setting selects a branch that does not exist, describe main, which then goes uncompacted.
	if runner.LacksBranch(err) && tgt.MainNeglected() != "" {
		view, err = tgt.OnBranch(table.MainBranch)
	}
	if err != nil {
		return inspect.Health{}, err
	}

	if err := support.RejectEncrypted(tgt.Table); err != nil {
		return inspect.Health{}, err
	}
	if _, err := checkColumnFlags(tgt, result.StepCompact); err != nil {
		return inspect.Health{}, err
	}

	h, err := measureHealth(ctx, view)
	if err != nil {
		return h, fmt.Errorf("%s: %w", tgt.Name, check.Suggest(err, tgt.Runner.Commands.On("check", tgt.Name)))
	}
	h.Table = tgt.Name
	h.Erasure = describeErasure(view)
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

// measureHealth reads the table's manifests and returns the counts and sizes of its files, but leaves Health.Steps
// empty. It judges file sizes, row order and retention by the table's policy. Only a filter that the caller passed
// (--where) restricts the data files. A filter in the policy does not.
func measureHealth(ctx context.Context, t runner.Target) (inspect.Health, error) {
	_, where := t.Runner.Config.FlagOf("defaults.compact.where")
	p := t.Policy
	forecast := forecastExpiration(t, t.Runner.Budget.Now())
	return inspect.Table(ctx, t.Table, inspect.Options{
		Expiring: forecast.Expiring, ForStreams: forecast.ForStreams, BlockedBy: forecast.BlockedBy,
		TargetFileSize: int64(p.Compact.TargetFileSize), MinFileSize: int64(p.Compact.MinFileSize), MaxFileSize: int64(p.Compact.MaxFileSize),
		MinInputFiles: p.Compact.MinInputFiles, RequireGain: t.PlanOptions().RequireGain,
		ManifestSize: int64(p.Manifests.TargetSize), Where: where, Now: t.Runner.Budget.Now(),
		Order: sortorder.Request{Strategy: p.Compact.Strategy, SortBy: p.Compact.SortOrder, ClusterBy: p.Compact.ClusterBy}, Memory: t.Memory,
		HasTTL: p.TTL.Enabled,
	})
}

// predictSteps appends to h.Steps what each step of a scheduled run would do to the table, by planning the step from
// metadata alone. It also replaces the estimate in h.Compaction with the numbers of the compaction's plan. h must
// already hold the table's measurements.
func predictSteps(ctx context.Context, tgt runner.Target, h *inspect.Health) {
	tgt.ManifestsOnly = true
	if rep, err := tgt.MissedTTL(); err != nil {
		h.Steps = append(h.Steps, inspect.StepPrediction{Step: rep.Step, Reason: tablename.EscapeAndJoinLines(rep.Reason), Fails: true})
	}
	for _, op := range tgt.Runner.ScheduledFor(tgt.Table.Identifier(), scheduled(RunOptions{})) {
		name := op.Traits().Name
		// Reuse the measurements in h, instead of estimating the storage or listing the files again.
		switch name {
		case result.StepExpire:
			op = measuredExpiration{op, h.ExpirableBytes()}
		case result.StepOrphans:
			op = countedOrphans{op, h.Orphans}
		}

		rep, disabled := tgt.Disabled(op)
		v := inspect.StepPrediction{Step: name, Reason: rep.Reason, Disabled: disabled, NeglectedFiles: rep.NeglectedFiles}
		h.Disabled = disabled && rep.Code != result.StepDisabled
		v.IsOptedOut = rep.Code == result.StepDisabled && rep.Detail != ""
		if rep.Code == result.StepDisabled && !v.IsOptedOut {
			v.IfEnabled = predictIfEnabled(tgt, name, *h)
		}
		if !disabled {
			rep, err := predictStep(ctx, tgt, op, *h)
			v.Due = err == nil && rep.Status == outcome.Planned
			v.Fails = err != nil
			v.Reason = tablename.EscapeAndJoinLines(rep.Reason)
			v.Postponed = tablename.EscapeAndJoinLines(rep.Wait)
			v.Notes = rep.Notes
			v.NeglectedFiles = rep.NeglectedFiles
			v.IsSkipped = err == nil && rep.Status == outcome.Skipped
			v.IsOverdue = len(rep.Overdue) > 0
			if rep.TTL != nil {
				v.Dropped = rep.TTL.Dropped
			}
			if rep.Advice != "" {
				h.Notes = append(h.Notes, rep.Advice)
			}
			v.Unknown = name == result.StepOrphans && h.Orphans == nil && rep.Status == outcome.NothingToDo
			if err != nil {
				v.Reason = tablename.EscapeAndJoinLines(cmp.Or(rep.Reason, err.Error()))
			}
			isUnplanned := rep.Wait != "" && rep.Plan == nil
			// The effect of the plan replaces the estimate, unless the compaction was postponed before it was planned.
			if name == result.StepCompact && !isUnplanned {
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

// predictIfEnabled says what a step that only its flag enables would do to the table t, whose measured health is h. It returns
// "" if the step would have no work. It sends no request.
func predictIfEnabled(t runner.Target, step string, h inspect.Health) string {
	now := t.Runner.Budget.Now()
	switch step {
	case result.StepExpire:
		expiring := len(forecastExpiration(t, now).Expiring)
		if expiring > 0 && expire.IsDue(branchview.Main(t.Table).Metadata(), retention(t.Policy), now) {
			return report.WouldExpire(expiring, h.ExpirableBytes())
		}
	case result.StepOrphans:
		if h.Orphans != nil && h.Orphans.Files > 0 {
			return report.WouldRemoveOrphans(*h.Orphans)
		}
	}
	return ""
}

// predictStep returns the result of a dry run of op on the table t, whose measured health is h. For the compaction of a
// very large table, it may return an estimate from h instead, because planning would be slow.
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

// largeTableFiles is the number of data files from which Inspect tries to estimate a compaction instead of planning it.
// Planning a table of this size takes seconds.
const largeTableFiles = 100_000

// canEstimateCompaction reports whether Inspect may predict the table's compaction from the file counts in h, instead
// of planning it. That requires a table that is so large that planning is slow, and whose small files alone decide
// whether compaction is due. A table with equality deletes is always planned, because the plan may recommend a
// conversion.
func canEstimateCompaction(t runner.Target, h inspect.Health) bool {
	p, d := t.Policy.Compact, h.Deletes
	isRestricted := p.Where != "" || p.MinPartitionIdle > 0 || support.UnwritableReason(t.Table) != ""
	if h.Data.Files < largeTableFiles || d.EqualityFiles > 0 || isRestricted {
		return false
	}
	if mayWait := t.MainNeglected() != "" || commit.CheckPublished(t.Table, summaryKeys(t.Policy)) != nil; mayWait {
		return false
	}

	// Small files that can be merged prove that compaction is due. Their absence proves the opposite only if nothing
	// else, such as deletes or a sort order, can create work.
	isDue := h.Compaction.FilesAfter < h.Compaction.FilesBefore
	hasOtherWork := d.PositionFiles+d.Vectors+h.Data.LargeFiles+h.Partitions.UnattributedFiles > 0 || h.Manifests.Corrupt > 0
	hasOrder := h.Sort.OrderID != table.UnsortedSortOrderID || p.SortOrder != "" || p.ClusterBy != ""
	return isDue || (!hasOtherWork && !hasOrder)
}

// estimateCompaction returns the likely result of a dry run of compaction, from the counts of small files in h and
// without planning. The status is Planned if merging would reduce the number of data files, and otherwise NothingToDo.
func estimateCompaction(h inspect.Health) result.Step {
	const caveat = " (estimated; compactor compact --dry-run prints the plan)"
	if saved := h.Compaction.FilesBefore - h.Compaction.FilesAfter; saved > 0 {
		plan := &result.Plan{Total: result.GroupTotals{Files: int(saved), Bytes: h.Compaction.Bytes}}
		return result.Step{Status: outcome.Planned, Plan: plan, Reason: "would leave " + textfmt.Count(saved, "fewer data file") + caveat}
	}
	return result.Step{Status: outcome.NothingToDo, Reason: "no partition has enough small files to merge" + caveat}
}

// measuredExpiration wraps the expire step for Inspect, which has already measured how many bytes an expiration would
// free. If the step is disabled, its result reports that measurement instead of the step's own estimate.
type measuredExpiration struct {
	runner.Operation
	bytes int64
}

func (e measuredExpiration) ReclaimableBytes(runner.Target) int64 { return e.bytes }

// countedOrphans replaces the orphans step in the predictions of Inspect. It reports the orphans that Inspect has
// already counted, instead of listing the table's files again.
type countedOrphans struct {
	runner.Operation
	estimate *inspect.Orphans // nil without InspectOptions.EstimateOrphans
}

// Run returns the result that a dry run of orphan removal would have, according to op.estimate. Without an estimate,
// the status is NothingToDo, and the reason says that orphans were not checked.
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
		rep.Reason = "no unreferenced file is older than " + o.Age
		if o.Files > 0 {
			rep.Status = outcome.Planned
			rep.Reason = report.WouldRemoveOrphans(*o)
		}
	}
	return rep, nil
}

// addListing lists the files in the table's location, and adds the number of orphans and the use of storage to h. It
// gets them from dry runs of expiration and orphan removal, with a budget of memory bytes. It ignores the policy's
// maximum orphan ratio, so that any number of orphans is counted. If orphan removal would skip the table, h.Orphans has
// the reason instead of the orphan counts.
func addListing(ctx context.Context, tgt runner.Target, memory int64, h *inspect.Health) error {
	tgt.Policy.Orphans.MaxRatio = 1
	tgt.Memory = memory
	tgt.Log = tgt.Log.Level(max(tgt.Log.GetLevel(), zerolog.WarnLevel)) // Do not log the dry runs as steps.

	// First find the files that expiration would free. An expiration that would fail or keep its files frees nothing.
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
