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
	"compactor/internal/iceberg/branchview"
	"compactor/internal/iceberg/support"
	"compactor/internal/outcome"
	"compactor/internal/parallel"
	"compactor/internal/report"
	"compactor/internal/result"
)

// Operation applies a step to any table. It may also implement Recurring, ColdFinder, WorkFinder, Reclaimer or SelfLoading.
type Operation interface {
	Traits() Traits
	Run(ctx context.Context, t Target) (result.Step, error)
}

// Traits describe a step.
type Traits struct {
	Name string // also of its section in the policy
	// Recovers is true if the step also runs on a disabled table, as operators need while they recover it.
	Recovers bool
	// FollowsBranch is true if the step works on the policy's branch rather than on main.
	FollowsBranch bool
	// Distributed is true if other processes take part, so that an idle table cannot be left out.
	Distributed bool
	Precheck    Precheck
}

// Reclaimer estimates the bytes that a disabled step would free. It reads nothing.
type Reclaimer interface {
	ReclaimableBytes(t Target) int64
}

// Disabled returns the result of a step that the configuration disables, and whether it does. It uses
// only the table's metadata.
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
	if code == result.StepDisabled {
		rep.Detail = t.optOut(op)
		if reclaimer, ok := op.(Reclaimer); ok {
			rep.ReclaimableBytes = reclaimer.ReclaimableBytes(t)
		}
		_ = report.Explain(&rep, "", nil) // It returns no error of its own.
	}
	return rep, true
}

// notStarted returns the result of a step that had no reason to start.
func notStarted(op Operation, code result.Code) result.Step {
	rep := result.Step{Step: op.Traits().Name, Status: outcome.NothingToDo, Code: code}
	_ = report.Explain(&rep, "", nil) // It returns no error of its own.
	return rep
}

// viewFor returns the table as a step sees it. The branch may not exist.
func (t Target) viewFor(op Operation) *table.Table {
	if op.Traits().FollowsBranch {
		return t.policyView()
	}
	return branchview.Main(t.Table)
}

// runStep runs and logs a step, unless it depends on an invalid table property.
func (t Target) runStep(ctx context.Context, op Operation) (result.Step, error) {
	if rep, canSkip := t.resultFromHint(ctx, op); canSkip {
		return rep, nil
	}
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

	log := t.Log.With().Str("table", t.Name).Str("step", rep.Step).Str("status", string(rep.Status)).Logger()
	if err != nil {
		isNew := t.Runner.recordCause(err)
		if isNew && !t.Runner.QuietErrors {
			log.Error().Err(err).Msg("step failed")
		}
		return rep, fmt.Errorf("%s: %w", t.Name, err)
	}

	level := zerolog.InfoLevel
	if rep.Status == outcome.NothingToDo || rep.IsNotApplicable() {
		level = zerolog.DebugLevel // The report says the same in fewer lines.
	}
	log.WithLevel(level).Str("reason", rep.Reason).Msg("step finished")
	return rep, nil
}

// wasDroppedDuringStep reports whether a step's error is moot, because the table was dropped or created again. A
// table that the command names must still exist.
func (t Target) wasDroppedDuringStep(ctx context.Context, stepErr error) bool {
	if stepErr == nil || errors.Is(stepErr, outcome.ErrIntegrity) || (t.named && t.explicit) {
		return false
	}
	current, err := t.Runner.Catalog.LoadTable(ctx, t.Table.Identifier())
	if err != nil {
		return !t.named && t.Runner.WasDropped(ctx, t.Table.Identifier(), err)
	}
	return catalog.IdentityOf(t.Table).Verify(current) != nil
}

// RunIfApplicable runs a step. Unless the command names the step, a limitation of the table is
// reported without an error, because it would otherwise fail every scheduled run. So is a wait, until it is overdue.
// A panic is returned as an error, so that the other tables are still maintained.
func (t Target) RunIfApplicable(ctx context.Context, op Operation) (_ result.Step, err error) {
	defer parallel.Recover(&err)
	rep, err := t.runOnBranch(ctx, op)
	if err != nil || t.explicit || rep.Wait != "" {
		return rep, err
	}
	return t.reportNeglectedMain(ctx, op, rep)
}

func (t Target) runOnBranch(ctx context.Context, op Operation) (_ result.Step, err error) {
	t, err = t.OnBranch(branchview.Name(t.viewFor(op)))
	if err != nil {
		return t.rejectBranch(op, err)
	}
	if t.explicit {
		return deferOnMaxDuration(op.Run(ctx, t))
	}

	// Every step reads manifests, and encrypted manifests would look corrupt.
	if limitation, reason := support.TableLimitation(t.Table); limitation == outcome.LimitationEncryption {
		return result.Step{Step: op.Traits().Name, Status: outcome.Skipped, Reason: reason, Limitation: limitation}, nil
	}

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
	if w, isWaiting := waitOf(rep.Limitation, rep.Reason, err); isWaiting && rep.Status == outcome.Skipped {
		return t.reportWait(ctx, op, rep, w)
	}
	return rep, nil
}

// rejectBranch reports an error from OnBranch. A run over many tables skips those that lack the branch.
// If the command names the table or the step, the name of the branch is more likely a mistake.
func (t Target) rejectBranch(op Operation, err error) (result.Step, error) {
	rep := result.Step{Step: op.Traits().Name, Branch: branchview.Label(t.viewFor(op)), Status: outcome.Failed, Reason: err.Error()}
	if t.explicit || t.named || !LacksBranch(err) {
		return rep, err
	}

	rep.Status = outcome.Skipped
	rep.Limitation = outcome.LimitationNoBranch
	return rep, nil
}

// deferOnMaxDuration converts ErrMaxDuration into a successful result, because reaching --max-duration is
// not a failure. Committed rounds and skipped or failed groups are still reported.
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
