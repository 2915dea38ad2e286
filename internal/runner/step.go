package runner

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/apache/iceberg-go/table"
	"github.com/rs/zerolog"

	"compactor/internal/catalog"
	"compactor/internal/catalog/ownership"
	"compactor/internal/iceberg/branchview"
	"compactor/internal/iceberg/support"
	"compactor/internal/outcome"
	"compactor/internal/parallel"
	"compactor/internal/report"
	"compactor/internal/result"
)

// Operation is a step as the runner sees it. Traits describes the step, and Run applies it to one table. An Operation
// may also implement Recurring, ColdFinder, WorkFinder, OverdueFinder, Reclaimer or SelfLoading.
type Operation interface {
	Traits() Traits
	Run(ctx context.Context, t Target) (result.Step, error)
}

// Traits are the fixed properties of a step that determine how the runner treats it.
type Traits struct {
	// Name is the name of the step, and of its section in the policy, such as "expire".
	Name string
	// Recovers is true for a step that recovers a table, such as repair or restore. It runs even on a disabled table,
	// because operators need it while the table's maintenance is turned off.
	Recovers bool
	// IsOptIn is true for a step that a scheduled run neither runs nor reports, unless the configuration enables it for the
	// table by name.
	IsOptIn bool
	// FollowsBranch is true if the step works on the policy's branch rather than on main.
	FollowsBranch bool
	// Distributed is true if other processes take part in the step. The step then runs even on a table that looks idle.
	Distributed bool
	// Precheck says what the step's dry run reads, and therefore how much memory it needs when the runner checks
	// whether a table is idle.
	Precheck Precheck
	// Access says what the step does with data files, and therefore whether it can work on many tables at once.
	Access Access
}

// Access describes what a step does with the contents of data files.
type Access int

// Access values.
const (
	IgnoresData Access = iota
	ReadsData
	RewritesData
)

// Reclaimer is an Operation that can estimate how many bytes it would free. The report shows the estimate if the step
// is disabled. ReclaimableBytes must not read any file.
type Reclaimer interface {
	ReclaimableBytes(t Target) int64
}

// Disabled reports whether the configuration disables a step for the table, or disables the whole table. If so, it also
// returns the result to report in place of running the step. It uses only the table's loaded metadata. A table that
// ColdFront has adopted read-only counts as disabled. A step with Traits.Recovers is never disabled.
func (t Target) Disabled(op Operation) (_ result.Step, disabled bool) {
	code, isTableDisabled := t.Runner.tableDisabled(t.Table.Identifier(), t.Table.Properties())
	switch enabled := t.Policy.Switch(op.Traits().Name); {
	case op.Traits().Recovers:
		return result.Step{}, false
	case isTableDisabled:
	case enabled != nil && !*enabled && t.ValidateProperties(op.Traits().Name+".enabled") == nil:
		code = result.StepDisabled
	default:
		return result.Step{}, false
	}

	rep := notStarted(op, code)
	rep.Branch = branchview.Label(t.viewFor(op))
	if code == result.TableDisabled && op.Traits().Name == result.StepCompact {
		rep.NeglectedFiles = t.countNeglectedFiles(t.viewFor(op))
	}
	if code == result.StepDisabled {
		rep.Detail = t.optOut(op)

		// Enabling the step would not help if the table forbids deletes.
		deletes := result.EffectsOf(rep.Step).DeletesFiles
		if deletes && outcome.LimitationOf(ownership.MayDelete(t.Table.Properties())) == outcome.LimitationGCDisabled {
			rep.Detail = "table property " + table.GCEnabledKey
		}
		if reclaimer, ok := op.(Reclaimer); ok {
			rep.ReclaimableBytes = reclaimer.ReclaimableBytes(t)
		}
		_ = report.Explain(&rep, "", nil) // It returns no error of its own.
	}
	return rep, true
}

// ScheduledFor returns the steps that a scheduled run includes for a table; see Traits.IsOptIn.
func (r *Runner) ScheduledFor(ident table.Identifier, steps []Operation) []Operation {
	policy := r.Config.PolicyFor(policyName(ident), nil)
	return slices.DeleteFunc(slices.Clone(steps), func(op Operation) bool { return op.Traits().IsOptIn && !*policy.Switch(op.Traits().Name) })
}

// notStarted returns the result of a step that did not run, with the status NothingToDo. code gives the reason, such as
// a disabled or dropped table.
func notStarted(op Operation, code result.Code) result.Step {
	rep := result.Step{Step: op.Traits().Name, Status: outcome.NothingToDo, Code: code}
	_ = report.Explain(&rep, "", nil) // It returns no error of its own.
	return rep
}

// viewFor returns the table with the head of the step's branch as its current snapshot. That is the policy's branch if
// Traits.FollowsBranch is set, and otherwise main. The branch may not exist.
func (t Target) viewFor(op Operation) *table.Table {
	if op.Traits().FollowsBranch {
		return t.policyView()
	}
	return branchview.Main(t.Table)
}

// runStep runs one step on the table, updates the hint, and logs the outcome. If the hint lets this run skip the step,
// it returns the stored result instead. The step fails without running if it depends on an invalid table property.
func (t Target) runStep(ctx context.Context, op Operation) (result.Step, error) {
	t.warnAboutResemblances(ctx, op)
	if rep, canSkip := t.resultFromHint(ctx, op); canSkip {
		return rep, nil
	}

	// Store the attempt before the step starts, so that the next run knows if the step kills the process.
	t.Task = t.Runner.Progress.StartPhase(t.Name+" "+op.Traits().Name, "planning")
	defer t.Task.Done()
	t.beginAttempt(ctx, running)

	err := t.ValidateProperties(op.Traits().Name)
	var rep result.Step
	if err == nil {
		started := time.Now()
		if rep, err = t.RunIfApplicable(ctx, op); t.wasDroppedDuringStep(ctx, err) {
			return notStarted(op, result.TableDropped), nil
		}
		t.remember(ctx, op, started, rep, err)
	}
	if err != nil && rep.Step == "" {
		rep = result.Step{Step: op.Traits().Name, Status: outcome.Failed, Reason: err.Error()}
	}

	if err != nil {
		return rep, t.logFailure(rep, err)
	}

	level := zerolog.InfoLevel
	if rep.Status == outcome.NothingToDo || rep.IsNotApplicable() {
		level = zerolog.DebugLevel // The report says the same in fewer lines.
	}
	t.describe(t.Log.WithLevel(level), rep).Str("reason", rep.Reason).Msg("step finished")
	return rep, nil
}

// logFailure logs the error of a step, and returns it with the table's name. A cause that fails many tables is logged only
// for the first.
func (t Target) logFailure(rep result.Step, err error) error {
	isNew := t.Runner.recordCause(err)
	if isNew && !t.Runner.QuietErrors {
		t.describe(t.Log.Error(), rep).Err(err).Msg("step failed")
	}
	return fmt.Errorf("%s: %w", t.Name, err)
}

func (t Target) describe(event *zerolog.Event, rep result.Step) *zerolog.Event {
	return event.Str("table", t.Name).Str("step", rep.Step).Str("status", string(rep.Status))
}

// wasDroppedDuringStep reports whether a step's error can be ignored, because the table was dropped or re-created while
// the step ran. It reloads the table to find out. It returns false for a nil error and for ErrIntegrity. If the caller
// named the table, rather than a glob, only its re-creation during a scheduled run is ignored.
func (t Target) wasDroppedDuringStep(ctx context.Context, stepErr error) bool {
	if stepErr == nil || errors.Is(stepErr, outcome.ErrIntegrity) || (t.named && t.explicit) {
		return false
	}
	current, err := t.Runner.Catalog.LoadTable(ctx, t.Table.Identifier())
	if err != nil {
		return !t.named && t.Runner.wasDropped(ctx, t.Table.Identifier(), err)
	}
	return catalog.IdentityOf(t.Table).Verify(current) != nil
}

// RunIfApplicable runs a step on the table, and turns expected obstacles into results instead of errors. Reaching
// --max-duration defers the work. In a scheduled run, a limitation of the table skips the step, because it would
// otherwise fail every run. Postponed work is not an error either, until it has been due for too long.
//
// A panic is returned as an error, so that the other tables are still maintained.
func (t Target) RunIfApplicable(ctx context.Context, op Operation) (_ result.Step, err error) {
	defer parallel.Recover(&err)
	rep, err := t.runOnBranch(ctx, op)
	if err != nil || t.explicit || rep.Wait != "" {
		return rep, err
	}
	return t.reportNeglectedMain(ctx, op, rep)
}

// runOnBranch runs a step on the branch that it works on. It converts ErrMaxDuration into a deferred result. In a
// scheduled run, it also converts a limitation or postponed work into a result without an error.
func (t Target) runOnBranch(ctx context.Context, op Operation) (_ result.Step, err error) {
	t, err = t.OnBranch(branchview.Name(t.viewFor(op)))
	if err != nil {
		return t.rejectBranch(op, err)
	}
	if err := t.checkSupported(op); err != nil {
		rep := result.Step{Step: op.Traits().Name, Status: outcome.Skipped, Reason: outcome.Message(err)}
		if t.explicit {
			return rep, err
		}
		rep.Limitation = outcome.LimitationOf(err)
		return rep, nil
	}
	if t.explicit {
		return deferOnMaxDuration(op.Run(ctx, t))
	}

	// Run the step. An error without a limitation is returned as it is, unless the step only ran out of time.
	rep, err := op.Run(ctx, t)
	rep.Limitation = catalog.LimitationOf(err)
	outOfTime := errors.Is(err, ErrMaxDuration)
	if outOfTime {
		rep.Limitation = rep.SkipLimitation()
		rep, err = deferOnMaxDuration(rep, err)
	}
	if rep.Limitation == "" {
		return rep, err
	}

	// The step has met a limitation, which is not a failure. The status depends on how far the step got.
	switch {
	case slices.ContainsFunc(rep.Rounds, func(r result.Round) bool { return r.Committed }):
		rep.Status = outcome.Done // The limitation applies only to some of the table's files.
	case outOfTime:
		rep.Status = outcome.Deferred
	default:
		rep.Status = outcome.Skipped
	}

	if rep.Limitation == outcome.LimitationFileSystem { // iceberg-go's message is about its scheme registry.
		rep.Reason = report.UnsupportedFileSystem(t.Table.MetadataLocation())
	}
	rep.Reason = cmp.Or(rep.Reason, outcome.Message(err))

	// Some limitations only postpone the work, and fail the step if they last too long.
	if w, isWaiting := waitOf(rep.Limitation, rep.Reason); isWaiting && rep.Status == outcome.Skipped {
		return t.reportWait(ctx, op, rep, w)
	}
	return rep, nil
}

// checkSupported returns an error that wraps ErrSkipped if op cannot work on the table at all. A recovery that the
// caller asks for may proceed on an encrypted table, because restoring files or repointing needs no manifests.
func (t Target) checkSupported(op Operation) error {
	if err := t.Runner.Catalog.CheckPlain(t.Table.Identifier()); err != nil {
		return err
	}
	if t.explicit && op.Traits().Recovers {
		return nil
	}
	return support.RejectEncrypted(t.Table)
}

// rejectBranch returns the result of a step whose branch could not be selected; err is the error of OnBranch. A
// scheduled run over many tables skips a table that lacks the branch. If the command names the table or the step, the
// step fails, because the name of the branch is more likely a mistake.
func (t Target) rejectBranch(op Operation, err error) (result.Step, error) {
	rep := result.Step{Step: op.Traits().Name, Branch: branchview.Label(t.viewFor(op)), Status: outcome.Failed, Reason: err.Error()}
	if t.explicit || t.named || !LacksBranch(err) {
		return rep, err
	}

	rep.Status = outcome.Skipped
	rep.Limitation = outcome.LimitationNoBranch
	return rep, nil
}

// deferOnMaxDuration converts a step's ErrMaxDuration into a successful result, because reaching --max-duration is not
// a failure. The result still reports the committed rounds. If the step has skipped or failed file groups, the error
// becomes ErrPartial instead. With any other error, rep and err are returned unchanged.
func deferOnMaxDuration(rep result.Step, err error) (result.Step, error) {
	if !errors.Is(err, ErrMaxDuration) {
		return rep, err
	}

	rep.WasDeferred = true
	rep.Reason = report.Deferred(rep, err, ErrMaxDuration)
	switch {
	case len(rep.Skipped)+len(rep.Failed) > 0:
		rep.Status = outcome.Partial
		return rep, fmt.Errorf("%s: %w", rep.Reason, outcome.ErrPartial)
	case len(rep.Rounds) > 0:
		rep.Status = outcome.Done
	default:
		rep.Status = outcome.Deferred
	}
	return rep, nil
}
