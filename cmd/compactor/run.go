package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	icebergcatalog "github.com/apache/iceberg-go/catalog"
	"github.com/apache/iceberg-go/table"
	"github.com/rs/zerolog"
	"github.com/urfave/cli/v2"

	"compactor/internal/config"
	"compactor/internal/engine/stats"
	"compactor/internal/iceberg/filter"
	"compactor/internal/iceberg/tablename"
	"compactor/internal/outcome"
	"compactor/internal/parquet/rowsort"
	"compactor/internal/progress"
	"compactor/internal/result"
	"compactor/internal/store"
	"compactor/internal/textfmt"
)

// step is a maintenance operation that can be applied to any table.
type step struct {
	name string
	run  func(ctx context.Context, tgt target) (result.Step, error)
}

// stepFactory builds a step from the command line.
type stepFactory func(*cli.Context) (step, error)

func newSteps(c *cli.Context, factories ...stepFactory) ([]step, error) {
	var out []step
	for _, factory := range factories {
		st, err := factory(c)
		if err != nil {
			return nil, err
		}
		out = append(out, st)
	}

	first := out[0].run // Flags that name columns apply to the command's first step.
	out[0].run = func(ctx context.Context, tgt target) (result.Step, error) {
		if err := validateColumnFlags(c, tgt); err != nil {
			return result.Step{Step: out[0].name, Status: outcome.Skipped, Reason: err.Error()}, err
		}
		return first(ctx, tgt)
	}
	return out, nil
}

// validateColumnFlags checks the flags that name columns against the table's schema.
func validateColumnFlags(c *cli.Context, tgt target) error {
	sc := tgt.table.Schema()
	order := func(value string) error { _, err := rowsort.Parse(value, sc); return err }
	for _, f := range []struct {
		name string
		read func(string) error
	}{
		{"where", func(value string) error { _, err := filter.Parse(value, sc, tgt.session.now()); return err }},
		{"sort-order", order}, {"cluster-by", order},
		{"columns", func(value string) error { _, err := stats.Columns(sc, value); return err }},
	} {
		if value, set := stringFlag(c, f.name); set {
			if err := f.read(value); err != nil {
				return outcome.Usagef("--%s %q: %w", f.name, value, err)
			}
		}
	}
	return nil
}

// target is the table that a step works on.
type target struct {
	session        *session
	table          *table.Table // loaded without a claim; see maxTableAge
	loadedAt       time.Time
	name           string // namespace.table, unquoted, as policy globs match it
	displayName    string // the name quoted as on the command line
	policy         config.Policy
	explicit       bool           // the command names the step; see job.explicit
	named          bool           // the command names the table, rather than a glob or --all
	manifestsOnly  bool           // plan from manifests without reading data files
	ignoreDeadline bool           // acquire the claim even after --max-duration, to commit finished work
	task           *progress.Task // may be nil
	turn           *turn          // nil unless the step is a compaction that can be resumed
}

// job is a list of steps and the tables to apply them to.
type job struct {
	tables selection
	steps  []step
	// explicit is true if the command names a single step. The step then runs even if the
	// policy disables it, and fails if it does not apply to the table.
	explicit bool
	// local is true if no other process takes part, so that idle tables can be left out.
	local bool
	// resumed is true if the job continues a compaction.
	resumed bool
	// coldFront is true for ColdFront's command line, which names one table or view of a ColdFront server.
	coldFront bool
	// ignoreError, if set, reports whether a table's error should count as success.
	ignoreError func(result.Table) bool
}

// tableCommand adds the flags and the action that apply steps to the selected tables.
func tableCommand(env environment, cmd *cli.Command, steps ...stepFactory) *cli.Command {
	cmd.ArgsUsage = tableArgsUsage
	cmd.Flags = slices.Concat(cmd.Flags, selectionFlags(), []cli.Flag{
		&cli.IntFlag{Name: "parallel", Usage: "process `N` tables concurrently; they share the --memory limit", DefaultText: "1", Category: tablesCategory},
		&cli.StringFlag{Name: "max-duration", Usage: "start no new work after `DURATION`, and report the remaining work", Category: tablesCategory},
	}, buildFlags(externalKeyFlags(), tablesCategory), globalFlags())
	cmd.Action = documentAction(env, func(c *cli.Context, env environment) (document, error) {
		tables, err := selectTables(c)
		if err != nil {
			return nil, err
		}
		_, onSpark := stringFlag(c, sparkRemoteFlag)
		rep, err := runSteps(c, env, job{tables: tables, explicit: len(steps) == 1, local: !onSpark && !c.IsSet("shard")}, steps)
		if rep == nil {
			return nil, err
		}
		return runDocument{rep}, err
	})
	return cmd
}

// runSteps applies the steps to every selected table, continuing after a table fails. It returns
// the report and its most severe error. The report is nil if the run could not start.
func runSteps(c *cli.Context, env environment, j job, steps []stepFactory) (*result.Run, error) {
	var err error
	if j.steps, err = newSteps(c, steps...); err != nil {
		return nil, err
	}

	s, err := openSession(c, env, sessionOptions{runsSteps: true, claim: !boolFlag(c, "dry-run"), catalog: true, coldFront: j.coldFront})
	if err != nil {
		publishFailure(c, env, outcome.WithCancelCause(c.Context, err))
		return nil, err
	}
	defer s.close()

	rep := newReport(s.started)
	rep.RunID, rep.DryRun = s.runID, s.dryRun
	if s.claimer != nil {
		rep.ClaimMode = string(s.claimer.Mode())
	}
	if j.tables.all {
		for _, t := range s.cfg.Tables {
			j.tables.matched[t.Match] = false
		}
	}

	if j.coldFront {
		j.tables.idents[0] = s.resolveColdFrontView(c.Context, j.tables.idents[0])
	}
	idents, listFailures, err := j.tables.resolve(c.Context, s)
	if err != nil {
		err = outcome.WithCancelCause(c.Context, err)
		s.publishMetrics(c.Context, finishReport(rep, s.now(), err))
		return nil, err
	}
	if len(listFailures) == 0 {
		s.warnUnmatchedGlobs(j.tables)
	}

	var errs []error
	rep.Tables, errs = s.runTables(c.Context, idents, j)
	for _, failure := range listFailures {
		tr, err := failure.report(c.Context)
		rep.Tables, errs = append(rep.Tables, tr), append(errs, err)
	}
	for i, t := range rep.Tables {
		if errs[i] != nil && j.ignoreError != nil && j.ignoreError(t) {
			rep.Tables[i].ExitCode, errs[i] = 0, nil
		}
	}

	rep.WorkLeft = rep.CountWorkLeft()
	worst := outcome.MostSevere(errs...)
	rep = finishReport(rep, time.Now(), worst)
	s.progress.Close()
	s.publishMetrics(c.Context, rep)
	return &rep, worst
}

// publishFailure publishes metrics for a run that could not open its session. It does nothing if
// the configuration is unreadable.
func publishFailure(c *cli.Context, env environment, err error) {
	if s, openErr := openSession(c, env, sessionOptions{logLevel: zerolog.ErrorLevel, catalogOptional: true}); openErr == nil && !s.dryRun {
		s.publishMetrics(c.Context, finishReport(newReport(s.now()), s.now(), err))
	}
}

// maxTableAge is how long steps that find no work pass a loaded table on to the next step. That table
// is used only for planning: every step loads it again before it commits or deletes files.
const maxTableAge = 30 * time.Second

// runTable runs the steps on one table and returns their errors. It stops after a conflict,
// an ambiguous commit, a lost claim, an integrity failure, a signal or an object store failure.
func (s *session) runTable(ctx context.Context, ident table.Identifier, j job, compactionTurn *turn) (result.Table, []error) {
	out := result.Table{Table: tablename.String(ident), Steps: []result.Step{}}
	var errs []error
	fail := func(err error) {
		out.Error, errs = strings.TrimPrefix(err.Error(), out.Table+": "), append(errs, err)
	}

	var tgt target
	for _, st := range j.steps {
		if ctx.Err() != nil && len(out.Steps) == 0 {
			fail(j.notStartedError(ctx, out.Table))
			break
		}
		if s.deadlineReached() {
			out.Reason = errMaxDuration.Error()
			if len(out.Steps) > 0 {
				out.Reason = "remaining steps not started: " + out.Reason
			}
			break
		}
		if st.name != result.StepRepair && s.cfg.Disabled(strings.Join(ident, "."), nil) { // Check before loading, which may fail.
			out.Steps = append(out.Steps, result.Step{Step: st.name, Status: outcome.NothingToDo, Reason: reasonTableDisabled})
			continue
		}

		var err error
		if tgt.table == nil || ctx.Err() != nil || s.now().Sub(tgt.loadedAt) > maxTableAge {
			tgt, err = s.loadTarget(ctx, ident, j.explicit)
		}
		if errors.Is(err, icebergcatalog.ErrNoSuchTable) && !j.tables.isNamed(ident) && s.isDropped(ctx, ident) {
			out.Steps = append(out.Steps, result.Step{Step: st.name, Status: outcome.NothingToDo, Reason: "the table was dropped during the run"})
			break
		}
		if rep, skipped := j.skipUnloadable(st, err); skipped {
			out.Steps = append(out.Steps, rep)
			break
		}
		if err = outcome.WithCancelCause(ctx, err); err != nil {
			fail(err)
			break
		}

		if len(out.Steps) == 0 && !j.resumed {
			tgt.warnAboutProperties()
		}
		rep, err := tgt.forStep(st, j, compactionTurn).runStep(ctx, st)
		if s.dryRun && rep.Status != "" && tgt.skipReason(st.name) == "" {
			rep.Reason = withPlanCaveat(rep.Reason, out.Steps)
		}

		err = outcome.WithCancelCause(ctx, err)
		out.Steps, errs = append(out.Steps, rep), append(errs, err)
		if outcome.EndsTable(err) {
			break
		}
		if store.IsStoreWideError(err) {
			out.Reason = "remaining steps not started: the object store failed"
			break
		}
		if err != nil || !foundNoWork(rep) {
			tgt = target{}
		}
	}

	out.Close(outcome.MostSevere(errs...))
	return out, errs
}

// notStartedError returns the error of a table whose turn came after ctx had ended.
func (j job) notStartedError(ctx context.Context, name string) error {
	verb := "started"
	if j.resumed {
		verb = "resumed"
	}
	return fmt.Errorf("%s was not %s: %w", name, verb, context.Cause(ctx))
}

// withPlanCaveat extends the reason of a dry run's step if an earlier step would change the table.
func withPlanCaveat(reason string, earlier []result.Step) string {
	for _, rep := range earlier {
		if rep.Status == outcome.Planned {
			return strings.TrimPrefix(reason+"; the plan may change after "+rep.Step+" has run", "; ")
		}
	}
	return reason
}

// forStep returns the target of one of the job's steps. Only compaction takes turns.
func (t target) forStep(st step, j job, compactionTurn *turn) target {
	t.named = j.tables.isNamed(t.table.Identifier())
	if st.name == result.StepCompact && j.local {
		t.turn = compactionTurn
	}
	return t
}

// isDropped reports whether the catalog no longer lists a table.
func (s *session) isDropped(ctx context.Context, ident table.Identifier) bool {
	namespace := strings.Join(ident[:len(ident)-1], ".")
	for found, err := range s.catalog.Walk(ctx, func(ns table.Identifier) bool { return strings.HasPrefix(namespace+".", strings.Join(ns, ".")+".") }) {
		if err != nil || slices.Equal(found, ident) {
			return false
		}
	}
	return true
}

// loadTarget loads a table and resolves its policy. If explicit is true, it enables every step.
func (s *session) loadTarget(ctx context.Context, ident table.Identifier, explicit bool) (target, error) {
	t := target{session: s, name: strings.Join(ident, "."), displayName: tablename.String(ident), explicit: explicit, loadedAt: s.now()}
	var err error
	if t.table, err = s.catalog.LoadTable(ctx, ident); err != nil {
		return t, fmt.Errorf("%s: %w", t.displayName, err)
	}

	p := s.cfg.PolicyFor(t.name, t.table.Properties())
	if explicit {
		p.Compact.Enabled, p.Manifests.Enabled, p.Statistics.Enabled, p.Expire.Enabled, p.Orphans.Enabled = true, true, true, true, true
	}
	t.policy = p
	return t, nil
}

// validateProperties checks the table properties that a section of the policy depends on.
// See [config.Config.CheckTable].
func (t target) validateProperties(section string) error {
	if err := t.session.cfg.CheckTable(t.name, t.table.Properties(), section); err != nil {
		return outcome.Mark(outcome.ErrUsage, err)
	}
	return nil
}

// runStep runs a step unless it is disabled or depends on an invalid table property.
func (t target) runStep(ctx context.Context, st step) (result.Step, error) {
	if reason := t.skipReason(st.name); reason != "" {
		return t.emptyReport(st.name, outcome.NothingToDo, reason), nil
	}

	t.task = t.session.progress.StartPhase(t.displayName+" "+st.name, "planning")
	defer t.task.Done()
	err := t.validateProperties(st.name)
	rep := result.Step{Step: st.name, Status: outcome.Failed}
	if err == nil {
		rep, err = t.runIfApplicable(ctx, st)
	} else {
		rep.Reason = err.Error()
	}

	log := t.session.log.With().Str("table", t.displayName).Str("step", rep.Step).Str("status", string(rep.Status)).Logger()
	if err != nil {
		if !t.session.concise { // On a terminal, the report already shows the error.
			log.Error().Err(err).Msg("step failed")
		}
		return rep, fmt.Errorf("%s: %w", t.displayName, err)
	}
	log.Info().Str("reason", rep.Reason).Msg("step finished")
	return rep, nil
}

const reasonTableDisabled = "table disabled by the configuration or the compactor.disabled property"

const reasonStepDisabled = "disabled by the policy"

// skipReason returns the reason why a step is disabled, or "" if it should run. It uses
// only the configuration and the table metadata.
func (t target) skipReason(step string) string {
	p := t.policy
	var enabled bool
	switch step {
	case result.StepCompact:
		enabled = p.Compact.Enabled
	case result.StepRepair:
		return "" // Operators disable the maintenance of a table while they recover it.
	case result.StepPublish:
		enabled = true
	case result.StepManifests:
		enabled = p.Manifests.Enabled
	case result.StepStatistics:
		enabled = p.Statistics.Enabled
	case result.StepExpire:
		enabled = p.Expire.Enabled
	case result.StepOrphans:
		enabled = p.Orphans.Enabled
	}

	switch {
	case t.session.cfg.Disabled(t.name, t.table.Properties()):
		return reasonTableDisabled
	case !enabled && t.validateProperties(step+".enabled") == nil:
		return reasonStepDisabled
	}
	return ""
}

// errMaxDuration stops work that the next run can continue.
var errMaxDuration = errors.New("--max-duration was reached")

// deferOnMaxDuration converts errMaxDuration into a successful result, because reaching --max-duration is
// not a failure. Committed rounds and skipped or failed groups are still reported.
func deferOnMaxDuration(rep result.Step, err error) (result.Step, error) {
	if !errors.Is(err, errMaxDuration) {
		return rep, err
	}

	rep.Status, rep.Reason = outcome.Deferred, err.Error()
	if len(rep.Rounds) > 0 {
		rep.Status = outcome.Done
		rep.Reason = fmt.Sprintf("completed %s and deferred the rest: %v", textfmt.Count(len(rep.Rounds), "round"), errMaxDuration)
	}
	if unfinished := len(rep.Skipped) + len(rep.Failed); unfinished > 0 {
		rep.Status = outcome.Partial
		rep.Reason += fmt.Sprintf("; %d skipped or failed", unfinished)
		return rep, fmt.Errorf("%s: %w", rep.Reason, outcome.ErrPartial)
	}
	return rep, nil
}
