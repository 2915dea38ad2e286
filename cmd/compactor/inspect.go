package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/apache/iceberg-go/table"
	"github.com/dustin/go-humanize"
	"github.com/rs/zerolog"
	"github.com/urfave/cli/v2"

	"compactor/internal/catalog"
	"compactor/internal/check"
	"compactor/internal/config"
	"compactor/internal/gc"
	"compactor/internal/iceberg/sortorder"
	"compactor/internal/iceberg/support"
	"compactor/internal/inspect"
	"compactor/internal/outcome"
	"compactor/internal/ownership"
	"compactor/internal/parallel"
	"compactor/internal/redact"
	"compactor/internal/result"
	"compactor/internal/runner"
	"compactor/internal/store"
	"compactor/internal/tablename"
	"compactor/internal/textfmt"
	"compactor/internal/version"
	"compactor/pkg/maintenance"
)

// inspection is the result of the inspect command.
type inspection struct {
	Program  string              `json:"program"`
	Version  string              `json:"version"`
	At       time.Time           `json:"at"`
	ExitCode int                 `json:"exit_code"`
	Tables   []inspect.Health    `json:"tables"`
	Failed   []inspect.Failure   `json:"failed,omitempty"`
	Skipped  []skippedInspection `json:"skipped,omitempty"`
	Error    string              `json:"error,omitempty"` // failure to write the HTML report
}

// skippedInspection is a table that --all or a glob selected, but that lacks the branch.
type skippedInspection struct {
	Table  string `json:"table"`
	Reason string `json:"reason"`
}

func inspectCommand(env environment) *cli.Command {
	return &cli.Command{
		Name:      "inspect",
		ArgsUsage: tableArgsUsage,
		Flags: slices.Concat([]cli.Flag{
			&cli.StringFlag{Name: "html", Usage: "also write a self-contained HTML report to `FILE`"},
			&cli.BoolFlag{Name: "estimate-orphans", Usage: "list each table's location and count orphan files"},
		}, compactPolicyFlags(), selectionFlags(), globalFlags()),
		Action: documentAction(env, inspectTables),
	}
}

// inspector inspects the selected tables.
type inspector struct {
	*session

	selection     runner.Selection
	steps         steps
	htmlPath      string // path of the HTML report, if any
	orphans       bool
	where         string             // filter on data files, if any
	validateFlags func(target) error // rejects flags that are invalid for the table
}

func newInspector(c *cli.Context) (i inspector, err error) {
	if i.selection, err = selectTables(c); err != nil {
		return i, err
	}
	if i.steps, err = parseSteps(c, scheduledSteps()...); err != nil {
		return i, err
	}

	i.orphans = boolFlag(c, "estimate-orphans")
	i.where, _ = stringFlag(c, "where")
	i.validateFlags = func(tgt target) error {
		violations, _ := errors.AsType[config.Violations](tgt.ValidateProperties(result.StepCompact))
		if index := slices.IndexFunc(violations, func(v config.Violation) bool { return v.Origin.Kind == config.FromFlag }); index >= 0 {
			return outcome.Usagef("%v", violations[index])
		}
		return validateColumnFlags(c, tgt)
	}

	if name, set := stringFlag(c, "html"); set {
		i.htmlPath, err = resolveHTMLPath(name)
	}
	return i, err
}

func inspectTables(c *cli.Context, env environment) (document, error) {
	i, err := newInspector(c)
	if err != nil {
		return nil, err
	}
	if i.session, err = openSession(c, env, sessionOptions{runsSteps: true, catalog: true}); err != nil {
		return nil, err
	}
	defer i.close()

	i.runner.DryRun = true
	doc, worst, err := i.inspectAll(c.Context)
	if err != nil {
		return nil, err
	}
	if err := i.writeHTML(doc); err != nil {
		doc.Error, doc.ExitCode = err.Error(), exitCode(outcome.MostSevere(worst, err))
		return i.document(doc), jsonOnlyError{errors.Join(worst, err)}
	}
	return i.document(doc), worst
}

// inspectAll inspects every selected table. outcome is the most severe per-table error. If err is
// not nil, there is no result to print.
func (i inspector) inspectAll(ctx context.Context) (doc inspection, worst, err error) {
	idents, listFailures, err := i.runner.Select(ctx, &i.selection)
	if err != nil {
		return doc, nil, err
	}

	doc = inspection{Program: "compactor", Version: version.Get().Version, At: i.now().UTC(), Tables: []inspect.Health{}}
	var errs []error
	for _, failure := range listFailures {
		doc.Failed, errs = append(doc.Failed, inspect.Failure{Table: failure.Name, Error: redact.String(failure.Err.Error())}), append(errs, failure.Err)
	}

	healths, tableErrs := i.inspectConcurrently(ctx, idents)
	for n, ident := range idents {
		h, err := healths[n], tableErrs[n]
		name := tablename.String(ident)
		if runner.LacksBranch(err) && !i.selection.IsNamed(ident) {
			doc.Skipped = append(doc.Skipped, skippedInspection{Table: name, Reason: err.Error()})
			continue
		}
		if err != nil {
			doc.Failed = append(doc.Failed, inspect.Failure{Table: name, Error: strings.TrimPrefix(redact.String(err.Error()), name+": ")})
			errs = append(errs, err)
			continue
		}
		doc.Tables = append(doc.Tables, h)
	}

	if ctx.Err() != nil {
		return doc, nil, context.Cause(ctx) // Errors caused by cancellation are not table failures.
	}
	worst = outcome.MostSevere(errs...)
	doc.Tables, doc.ExitCode = inspect.Ranked(doc.Tables), exitCode(worst)
	return doc, worst, nil
}

// document attaches the terminal's text options to an inspection.
func (i inspector) document(d inspection) document { return inspectionText{d, i.env.textOptions()} }

type inspectionText struct {
	inspection

	opts inspect.TextOptions
}

func (d inspectionText) WriteText(w io.Writer) error {
	var err error
	if len(d.Tables) == 1 {
		err = d.Tables[0].WriteText(w, d.opts)
	} else if len(d.Tables) > 1 {
		err = inspect.WriteRanking(w, d.Tables, d.opts)
	}
	for _, s := range d.Skipped {
		err = errors.Join(err, writeLines(w, fmt.Sprintf("%s: skipped: %s\n", s.Table, tablename.EscapeAndJoinLines(s.Reason))))
	}
	for _, f := range d.Failed {
		err = errors.Join(err, writeLines(w, fmt.Sprintf("%s: %s\n", f.Table, tablename.EscapeAndJoinLines(f.Error))))
	}
	return err
}

// textOptions returns the capabilities of stdout.
func (e environment) textOptions() inspect.TextOptions {
	_, noColor := e.getenv("NO_COLOR")
	kind, _ := e.getenv("TERM")
	o := inspect.TextOptions{Plain: noColor || kind == "dumb"}
	if isTerminal(e.stdout) {
		o.Color, o.Width = !o.Plain, terminalWidth(e.stdout)
	}
	return o
}

// inspectConcurrently returns the health or the error of each table. Tables that are too large for a
// check are inspected afterward, one at a time.
func (i inspector) inspectConcurrently(ctx context.Context, idents []table.Identifier) ([]inspect.Health, []error) {
	healths, errs, done := make([]inspect.Health, len(idents)), make([]error, len(idents)), make([]bool, len(idents))
	if concurrent, memory := i.runner.PrecheckBudget(len(idents)); concurrent > 1 {
		runner.ForEachTable(concurrent, idents, func(n int, ident table.Identifier) {
			loaded, err := i.runner.LoadForPrecheck(ctx, ident, memory)
			tgt := target{Target: loaded, session: i.session}
			if err != nil {
				errs[n], done[n] = err, !errors.Is(err, store.ErrReadLimit)
			} else if tgt.ManifestsFit(ctx, memory) {
				healths[n], errs[n] = i.inspectTable(ctx, tgt, memory)

				// A skipped estimate of orphans may only have lacked memory.
				orphans := healths[n].Orphans
				done[n] = orphans == nil || orphans.Reason == "" || orphans.Limitation != ""
			}
		})
	}

	for n, ident := range idents {
		if done[n] || ctx.Err() != nil {
			continue
		}
		var tgt target
		if tgt, errs[n] = i.load(ctx, ident); errs[n] == nil {
			healths[n], errs[n] = i.inspectTable(ctx, tgt, i.budget.Memory)
		}
	}
	return healths, errs
}

func (i inspector) inspectTable(ctx context.Context, tgt target, orphanMemory int64) (_ inspect.Health, err error) {
	defer parallel.Recover(&err)
	if _, err := tgt.OnBranch(tgt.Policy.Branch); runner.LacksBranch(err) {
		return inspect.Health{}, err
	}
	if err := i.validateFlags(tgt); err != nil {
		return inspect.Health{}, err
	}

	h, err := tgt.health(ctx, i.where)
	if err != nil {
		return h, fmt.Errorf("%s: %w", tgt.Name, check.Suggest(err, tgt.Name))
	}
	h.Table = tgt.Name
	if i.orphans {
		if h.Orphans, err = i.estimateOrphans(ctx, tgt, orphanMemory); err != nil {
			return h, fmt.Errorf("%s: estimate orphans: %w", tgt.Name, err)
		}
		h.Storage.Reclaimable += h.Orphans.Bytes
	}
	i.predictSteps(ctx, tgt, &h)
	return h, nil
}

// health inspects the data files that match where, using the size thresholds and the sort order of the
// table's policy.
func (t target) health(ctx context.Context, where string) (inspect.Health, error) {
	view, err := t.OnBranch(t.Policy.Branch)
	if err != nil {
		return inspect.Health{}, err
	}

	p, forecast := t.Policy, forecastExpiration(t.Target, t.session.now())
	return inspect.Table(ctx, view.Table, inspect.Options{
		Expiring: forecast.Expiring, ForStreams: forecast.ForStreams, BlockedBy: forecast.BlockedBy, Locations: p.Expire.LocationList(),
		TargetFileSize: int64(p.Compact.TargetFileSize), MinFileSize: int64(p.Compact.MinFileSize), MaxFileSize: int64(p.Compact.MaxFileSize),
		MinInputFiles: p.Compact.MinInputFiles, ManifestSize: int64(p.Manifests.TargetSize), Where: where, Now: t.session.now(),
		Order: sortorder.Request{Strategy: p.Compact.Strategy, SortBy: p.Compact.SortOrder, ClusterBy: p.Compact.ClusterBy}, Memory: t.Memory,
	})
}

// predictSteps adds to h what a run would do, by planning each step from metadata alone.
func (i inspector) predictSteps(ctx context.Context, tgt target, h *inspect.Health) {
	tgt.ManifestsOnly = true
	for _, st := range i.steps.in(i.session) {
		if st.Reclaimable != nil { // The storage was measured, so no estimate is needed.
			st.Reclaimable = func(runner.Target) int64 { return h.ExpirableBytes() }
		}
		rep, disabled := tgt.Disabled(st)
		v := inspect.StepPrediction{Step: st.Name, Reason: rep.Reason, Disabled: disabled}
		if !disabled {
			rep, err := tgt.predictStep(ctx, st, *h)
			v.Due, v.Fails, v.Reason = err == nil && rep.Status == outcome.Planned, err != nil, tablename.EscapeAndJoinLines(rep.Reason)
			if v.Notes, v.Unknown = rep.Notes, rep.Reason == orphansNotChecked; err != nil {
				v.Reason = tablename.EscapeAndJoinLines(cmp.Or(rep.Reason, err.Error()))
			}
			if st.Name == result.StepCompact {
				h.Compaction = compactionEffect(h.Compaction, cmp.Or(rep.Plan, &result.Plan{}))
			}
		}
		h.Steps = append(h.Steps, v)
	}
}

// compactionEffect replaces an estimate with the effect of a plan.
func compactionEffect(c inspect.CompactionEstimate, p *result.Plan) inspect.CompactionEstimate {
	c.FilesAfter, c.RequestsAfter = c.FilesBefore-int64(p.Total.Files-p.Total.Outputs), c.RequestsBefore-int64(p.FilesSaved())
	c.Bytes, c.Benefit = p.Total.Bytes, p.Benefit()
	return c
}

func (t target) predictStep(ctx context.Context, st runner.Step, h inspect.Health) (result.Step, error) {
	switch err := t.ValidateProperties(st.Name); {
	case err != nil:
		return result.Step{}, err
	case st.Name == result.StepCompact && t.canEstimateCompaction(h):
		return estimateCompaction(h), nil
	case st.Name == result.StepOrphans && gc.NextSearch(ctx, t.Table, time.Duration(t.Policy.Orphans.OlderThan)).IsZero():
		st.Run = func(context.Context, runner.Target) (result.Step, error) {
			if err := ownership.MayDelete(t.Table.Properties()); err != nil {
				return result.Step{}, err
			}
			return predictOrphansStep(h.Orphans)
		}
	}
	return t.RunIfApplicable(ctx, st)
}

// largeTableFiles is the number of data files from which planning takes seconds.
const largeTableFiles = 100_000

// canEstimateCompaction reports whether a table is large, and its small files decide whether compaction is due.
// A table with equality deletes is always planned, because the plan may recommend a conversion.
func (t target) canEstimateCompaction(h inspect.Health) bool {
	p, d := t.Policy.Compact, h.Deletes
	isRestricted := p.Where != "" || p.MinPartitionIdle > 0 || support.UnwritableReason(t.Table) != ""
	if h.Data.Files < largeTableFiles || d.EqualityFiles > 0 || isRestricted {
		return false
	}

	isDue := h.Compaction.FilesAfter < h.Compaction.FilesBefore
	hasOtherWork := d.PositionFiles+d.Vectors+h.Data.LargeFiles+h.Partitions.UnattributedFiles > 0 || h.Manifests.Corrupt > 0
	hasOrder := h.Sort.OrderID != table.UnsortedSortOrderID || p.SortOrder != "" || p.ClusterBy != ""
	return isDue || !hasOtherWork && !hasOrder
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

const orphansNotChecked = "not checked; use --estimate-orphans to count orphan files"

// predictOrphansStep predicts the orphans step from an estimate, which may be nil.
func predictOrphansStep(o *inspect.Orphans) (result.Step, error) {
	rep := result.Step{Status: outcome.NothingToDo}
	switch {
	case o == nil:
		rep.Reason = orphansNotChecked
	case o.Limitation != "":
		rep.Status, rep.Reason = outcome.Skipped, o.Reason
	case o.Reason != "":
		return rep, errors.New(o.Reason)
	default:
		rep.Reason = fmt.Sprintf("%s older than %s (%s)", textfmt.Count(o.Files, "unreferenced file"), o.Age, humanize.IBytes(uint64(max(o.Bytes, 0))))
		if o.Files > 0 {
			rep.Status = outcome.Planned
		}
	}
	return rep, nil
}

// estimateOrphans counts orphan files with a dry run, ignoring the maximum orphan ratio. If the
// step would skip the table, the result has a reason instead of counts.
func (i inspector) estimateOrphans(ctx context.Context, tgt target, memory int64) (*inspect.Orphans, error) {
	p := tgt.Policy.Orphans
	m := tgt.maintainer()
	m.Memory = memory
	m.Log = m.Log.Level(zerolog.WarnLevel) // Do not log the estimate as a step.
	rep, err := m.Orphans(ctx, tgt.Table, maintenance.OrphanOptions{
		OlderThan: time.Duration(p.OlderThan), MaxRatio: 1, Deletes: maintenance.DeleteOptions{GracePeriod: periodOption(p.GracePeriod), OverrideDisabled: i.cfg.Storage.OverrideDeleteDisabled},
		DryRun: true, TrashDroppedTables: p.TrashDroppedTables, StreamMaxAge: streamMaxAge(tgt.Policy.Expire),
	})

	o := &inspect.Orphans{Age: p.OlderThan.String()}
	switch {
	case errors.Is(err, outcome.ErrSkipped), errors.Is(err, outcome.ErrBroken):
		o.Reason, o.Limitation = err.Error(), string(catalog.LimitationOf(err))
		return o, nil
	case err != nil:
		return nil, err
	}
	r := rep.Orphans
	o.Files, o.Bytes, o.Recent, o.Listed, o.ListedBytes = r.Found, r.FoundBytes, r.Kept.TooRecent, r.Listed, r.ListedBytes
	return o, nil
}
