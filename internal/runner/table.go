package runner

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	icebergcatalog "github.com/apache/iceberg-go/catalog"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/catalog"
	"compactor/internal/outcome"
	"compactor/internal/parallel"
	"compactor/internal/report"
	"compactor/internal/result"
	"compactor/internal/store"
	"compactor/internal/tablename"
)

// maxTableAge is how long steps that find no work pass a loaded table on to the next step. That table
// is used only for planning: every step loads it again before it commits or deletes files.
const maxTableAge = 30 * time.Second

// runTable runs the steps on one table and returns their errors. It stops after a conflict, an ambiguous commit, a held
// or lost claim, an integrity failure, a panic, a signal or an object store failure.
func (r *Runner) runTable(ctx context.Context, ident table.Identifier, j Job, othersWait bool) (result.Table, []error) {
	out := result.Table{Table: tablename.String(ident), Steps: []result.Step{}}
	var errs []error
	fail := func(err error) {
		out.Error = strings.TrimPrefix(err.Error(), out.Table+": ")
		errs = append(errs, err)
	}

	ctx = r.TableContext(ctx, ident)
	var tgt, stepTarget Target
	tableHint := hint{tracksAttempts: len(j.selection.Chosen) > 1}
	for i, st := range j.Steps {
		if ctx.Err() != nil && len(out.Steps) == 0 {
			fail(fmt.Errorf("%s was not started: %w", out.Table, context.Cause(ctx)))
			break
		}
		if r.Budget.CheckDeadline() != nil {
			out.Reason = report.StepsNotStarted(out, ErrMaxDuration)
			break
		}
		if code, disabled := r.tableDisabled(ident, nil); disabled && !st.Recovers { // Check before loading, which may fail.
			out.Steps = append(out.Steps, notStarted(st, code))
			continue
		}

		err := r.refresh(ctx, &tgt, ident, st, &out)
		if !j.selection.IsNamed(ident) && r.WasDropped(ctx, ident, err) {
			out.Steps = append(out.Steps, notStarted(st, result.TableDropped))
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

		if len(out.Steps) == 0 {
			tgt.warnAboutProperties()
		}
		stepTarget = tgt.forStep(st, j)
		stepTarget.hint = &tableHint
		stepTarget.Earlier = out.Steps
		if rep, disabled := stepTarget.Disabled(st); disabled {
			out.Steps = append(out.Steps, rep)
			errs = append(errs, nil)
			continue
		}
		stepTarget.othersWait = othersWait
		if r.Budget.HasDeadline() && (othersWait || i+1 < len(j.Steps)) {
			stepTarget.reserve = r.Budget.TimeLeft() / 10
		}

		rep, err := stepTarget.runStep(ctx, st)
		err = outcome.WithCancelCause(ctx, err)
		if r.DryRun && rep.Status != "" {
			rep.Reason = report.WithPlanCaveat(rep.Reason, out.Steps)
		}
		out.Steps = append(out.Steps, rep)
		errs = append(errs, err)
		if _, panicked := errors.AsType[*parallel.PanicError](err); panicked || outcome.EndsTable(err) || rep.Code == result.TableDropped {
			break
		}
		if store.IsStoreWideError(err) {
			out.Reason = report.StepsNotStarted(out, errors.New("the object store failed"))
			break
		}
		if err != nil || !foundNoWork(rep) {
			tgt = Target{}
		}
	}

	out.Cause = soleCause(errs)
	out.Close(outcome.MostSevere(errs...))

	state := finished
	wasDeferred := out.Status == outcome.Deferred || slices.ContainsFunc(out.Steps, func(s result.Step) bool { return s.WasDeferred })
	if wasDeferred || out.ExitCode != 0 {
		state = unfinished
	}
	stepTarget.endAttempt(ctx, state)
	return out, errs
}

// refresh loads the table into tgt, unless the previous step has passed on a recent one. It adds the result of
// Step.RestoreMetadata to out. If a dry run has only planned that step, it returns errNotRestored.
func (r *Runner) refresh(ctx context.Context, tgt *Target, ident table.Identifier, st Step, out *result.Table) (err error) {
	if tgt.Table == nil || ctx.Err() != nil || r.Budget.Now().Sub(tgt.loadedAt) > maxTableAge {
		*tgt, err = r.loadVersion(ctx, ident, st.MetadataLocation, r.Budget.Memory)
	}
	if err == nil || st.RestoreMetadata == nil || st.MetadataLocation != "" {
		return err
	}

	restored, err := st.RestoreMetadata(ctx, r, ident, err)
	if err != nil {
		return err
	}
	out.Steps = append(out.Steps, restored)
	if r.DryRun {
		return errNotRestored
	}
	*tgt, err = r.Load(ctx, ident)
	tgt.IsRestored = true
	return err
}

var errNotRestored = errors.New("the table can be checked once its metadata file is restored")

// WasDropped reports whether loadErr means only that a table was dropped: the catalog does not list it either.
func (r *Runner) WasDropped(ctx context.Context, ident table.Identifier, loadErr error) bool {
	if !errors.Is(loadErr, icebergcatalog.ErrNoSuchTable) {
		return false
	}

	namespace := strings.Join(ident[:len(ident)-1], ".")
	for found, err := range r.Catalog.Walk(ctx, func(ns table.Identifier) bool { return strings.HasPrefix(namespace+".", strings.Join(ns, ".")+".") }) {
		if err != nil || slices.Equal(found, ident) {
			return false
		}
	}
	return true
}

// skipUnloadable returns the result of a step if loadErr is no failure: a dry run caused it, or a limitation that the job permits.
func (j Job) skipUnloadable(st Step, loadErr error) (rep result.Step, skipped bool) {
	if errors.Is(loadErr, errNotRestored) {
		return result.Step{Step: st.Name, Status: outcome.Planned, Reason: loadErr.Error()}, true
	}
	limitation := catalog.LimitationOf(loadErr)
	if j.Explicit || limitation == "" {
		return rep, false
	}
	return result.Step{Step: st.Name, Status: outcome.Skipped, Reason: loadErr.Error(), Limitation: limitation}, true
}
