package runner

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/catalog"
	"compactor/internal/check"
	"compactor/internal/limits"
	"compactor/internal/outcome"
	"compactor/internal/parallel"
	"compactor/internal/report"
	"compactor/internal/result"
	"compactor/internal/store"
	"compactor/internal/tablename"
	"compactor/internal/textfmt"
)

// maxTableAge is how long a loaded table may be reused by the next step, if the previous step found no work. Such a
// table is used only for planning: every step loads the table again before it commits or deletes files.
const maxTableAge = 30 * time.Second

// runTable runs the job's steps in order on one table, and returns the table's report and the errors, which may include
// nil.
//
// Most failures of a step do not stop the later steps. These do: a conflict, an ambiguous commit, a held or lost claim,
// an integrity failure, a panic, a signal, and a failure of the whole object store, unless the store is merely full.
func (r *Runner) runTable(ctx context.Context, ident table.Identifier, j Job, turn turn) (result.Table, []error) {
	out := result.Table{Table: tablename.String(ident), Steps: []result.Step{}}
	var errs []error
	fail := func(err error) {
		out.Error = report.TableError(out.Table, err)
		errs = append(errs, err)
	}

	ctx = r.TableContext(ctx)
	var tgt, stepTarget Target
	tableHint := hint{tracksAttempts: len(j.selection.Chosen) > 1}
	for i, op := range j.Steps {
		// Decide whether to start. The deadline applies only to the first step, so that a table with a backlog of
		// compaction still gets its cleanup steps.
		if ctx.Err() != nil && len(out.Steps) == 0 {
			fail(fmt.Errorf("%s was not started: %w", out.Table, context.Cause(ctx)))
			break
		}
		if r.Budget.CheckDeadline() != nil && i == 0 {
			out.Reason = report.StepsNotStarted(out, ErrMaxDuration)
			break
		}
		// Check for a disabled table before loading it, because the load may fail.
		if code, disabled := r.tableDisabled(ident, nil); disabled && !op.Traits().Recovers {
			if i == 0 {
				r.trackNameOfDisabled(ctx, ident, j)
			}
			out.Steps = append(out.Steps, notStarted(op, code))
			continue
		}

		// Load the table and resolve its policy.
		done, err := r.refresh(ctx, &tgt, ident, op)
		out.Steps = append(out.Steps, done...)
		if rep, isSkipped := r.skipUnloadable(ctx, ident, j, op, err); isSkipped {
			out.Steps = append(out.Steps, rep)
			break
		}
		if err = outcome.WithCancelCause(ctx, err); err != nil {
			fail(r.explainReadLimit(r.explainLostMetadata(ctx, ident, err), out.Table, j))
			break
		}
		if tgt.Table == nil { // A SelfLoading step has done its work while loading.
			break
		}

		// Set up the step. The table's properties are known now, and may disable it.
		tgt.hint = &tableHint
		if len(out.Steps) == 0 {
			tgt.trackName(ctx, j)
			tgt.warnAboutProperties()

			// A scheduled run fails if a ttl entry was probably meant for this table, but does not match it.
			if rep, err := tgt.MissedTTL(); err != nil && !j.Explicit {
				out.Steps = append(out.Steps, rep)
				errs = append(errs, tgt.logFailure(rep, err))
			}
		}
		stepTarget = tgt.forStep(op, j)
		if i == 0 {
			// The preparation may change storage: it restores trashed files that a slow writer has committed since.
			rep, hasWork, err := stepTarget.runPreparation(ctx, j)
			if hasWork {
				out.Steps = append(out.Steps, rep)
				errs = append(errs, err)
			}
		}
		stepTarget.Earlier = out.Steps
		if rep, disabled := stepTarget.Disabled(op); disabled {
			out.Steps = append(out.Steps, rep)
			errs = append(errs, nil)
			continue
		}
		stepTarget.othersWait = turn.othersWait
		stepTarget.reserve = r.Budget.reserve(turn.othersWait, i+1 < len(j.Steps))
		if turn.memory > 0 {
			stepTarget.limitMemory(op, turn.memory)
		}

		// Run the step, and stop if its outcome rules out the later steps.
		rep, err := stepTarget.runStep(ctx, op)
		err = outcome.WithCancelCause(ctx, err)
		out.Steps = append(out.Steps, rep)
		errs = append(errs, err)
		if _, panicked := errors.AsType[*parallel.PanicError](err); panicked || outcome.EndsTable(err) || rep.Code == result.TableDropped {
			break
		}
		if store.IsStoreWideError(err) && !store.IsFull(err) { // On a full store, the later steps free space.
			out.Reason = report.StepsNotStarted(out, errors.New("the object store failed"))
			break
		}

		// The step may have changed the table, so the next step must load it again.
		if err != nil || !foundNoWork(rep) {
			tgt = Target{}
		}
	}

	out.Cause = soleCause(errs)
	out.Close(outcome.MostSevere(errs...))

	// Record how the attempt ended. In the next run, an unfinished table goes after those that finished.
	state := finished
	wasDeferred := out.Status == outcome.Deferred || slices.ContainsFunc(out.Steps, func(s result.Step) bool { return s.WasDeferred })
	if wasDeferred || out.ExitCode != 0 {
		state = unfinished
	}
	stepTarget.endAttempt(ctx, state)
	return out, errs
}

// skipUnloadable returns the result of op for a table that has failed to load with loadErr, unless that is a failure. A
// scheduled run skips a table with a limitation even if it names the table. The command of a single step never does,
// and leaves out only the listed names that have no Iceberg table.
func (r *Runner) skipUnloadable(ctx context.Context, ident table.Identifier, j Job, op Operation, loadErr error) (_ result.Step, isSkipped bool) {
	omission := r.omissionOf(ctx, j.selection, ident, loadErr)
	if limitation := catalog.LimitationOf(loadErr); limitation != "" {
		omission = &Omission{Limitation: limitation}
	}

	switch {
	case omission == nil || (j.Explicit && !omission.IsAbsent):
		return result.Step{}, false
	case omission.Limitation == "":
		return notStarted(op, result.TableDropped), true
	}
	return result.Step{Step: op.Traits().Name, Status: outcome.Skipped, Reason: loadErr.Error(), Limitation: omission.Limitation}, true
}

// explainLostMetadata wraps loadErr, the error of loading a table, in ErrBroken if the store confirms that the table's
// metadata file is missing or corrupt. Otherwise it returns loadErr unchanged.
func (r *Runner) explainLostMetadata(ctx context.Context, ident table.Identifier, loadErr error) error {
	isOutage := errors.Is(loadErr, context.DeadlineExceeded) || catalog.IsUnavailable(loadErr) || store.IsStoreWideError(loadErr)
	if isOutage || errors.Is(loadErr, limits.ErrExceeded) || !outcome.IsUnclassified(loadErr) {
		return loadErr
	}
	if _, err := check.Unloadable(ctx, r.Catalog, ident, loadErr, check.Options{IgnoreCopies: true}); err != nil {
		return loadErr
	}
	return outcome.Mark(outcome.ErrBroken, fmt.Errorf("%w; the table is broken: run %s", loadErr, r.Commands.On("check", tablename.String(ident))))
}

// explainReadLimit adds advice to the error of loading the named table, if its metadata is too large for the memory
// budget. The advice gives the value of --memory that the whole run would need. For a scheduled run, it also gives a
// command that expires the table's snapshots. Any other error is returned unchanged.
func (r *Runner) explainReadLimit(err error, name string, j Job) error {
	tooLarge, ok := errors.AsType[store.ReadLimitError](err)
	if !ok {
		return err
	}

	total := r.Budget.Memory
	mebibytes := func(bytes int64) string { return fmt.Sprintf("%dMiB", (bytes+1<<19)>>20) }
	limit := mebibytes(total)
	if r.Budget.concurrentTables() > 1 {
		limit += fmt.Sprintf(", which %d concurrent tables share,", r.Budget.concurrentTables())
	}
	err = fmt.Errorf("load table %s: its metadata of %s is %w; raise --memory from %s to %s",
		name, textfmt.Bytes(tooLarge.Size), store.ErrReadLimit, limit, mebibytes(r.Budget.totalFor(tooLarge.Memory())))

	// The suggested command must apply the retention of this run. Unlike the command of a single
	// step, run has no flags for it.
	if j.Explicit {
		return err
	}
	return fmt.Errorf("%w; or, if the table's old snapshots may expire, run in the same environment: %s --memory %s",
		err, r.Commands.On("expire", name), mebibytes(max(total, tooLarge.Memory())))
}

// SelfLoading is an Operation that loads the table itself, in place of the runner. It can therefore work on a table
// that the catalog fails to load, as a repair must.
type SelfLoading interface {
	// Load returns the target for the step, and the results of any work that it did in order to load the table. If the
	// target has no table, the step is finished, and the runner does not call Run.
	Load(ctx context.Context, r *Runner, ident table.Identifier) (Target, []result.Step, error)
}

// refresh ensures that tgt has a recently loaded table for the step op. It keeps the previous step's table if that is
// at most maxTableAge old, and loads the table otherwise. A SelfLoading step always loads the table itself, and done
// has the results of any work that it did for that.
func (r *Runner) refresh(ctx context.Context, tgt *Target, ident table.Identifier, op Operation) (done []result.Step, err error) {
	if loader, ok := op.(SelfLoading); ok {
		*tgt, done, err = loader.Load(ctx, r, ident)
	} else if tgt.Table == nil || ctx.Err() != nil || r.Budget.Now().Sub(tgt.loadedAt) > maxTableAge {
		*tgt, err = r.Load(ctx, ident)
	}
	return done, err
}
