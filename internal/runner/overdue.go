package runner

import (
	"context"
	"time"

	"compactor/internal/outcome"
	"compactor/internal/result"
	"compactor/internal/store/records"
)

// OverdueFinder is an Operation that enforces a retention policy, and can tell whether a table meets it.
type OverdueFinder interface {
	// FindOverdue returns the rows that the step should have removed from the table, by cause. It reads only metadata, and
	// nothing if the table has no such policy.
	FindOverdue(ctx context.Context, t Target) ([]result.Overdue, error)
}

// FindOverdue returns the rows that the policies of steps should have removed from the table. It also examines a table
// that is disabled, because its rows stay all the same.
func (t Target) FindOverdue(ctx context.Context, steps []Operation) (all []result.Overdue, _ error) {
	t.DryRun = true
	t.ManifestsOnly = true
	for _, op := range steps {
		finder, enforcesRetention := op.(OverdueFinder)
		if !enforcesRetention {
			continue
		}
		found, err := finder.FindOverdue(ctx, t)
		if err != nil {
			return nil, err
		}

		for _, o := range found {
			t.explainIdleStep(op, &o)
			all = append(all, o)
		}
	}
	return all, nil
}

// explainIdleStep replaces the cause and the fix of o if a setting keeps scheduled runs from starting the step.
func (t Target) explainIdleStep(op Operation, o *result.Overdue) {
	if rep, isDisabled := t.Disabled(op); isDisabled {
		o.Cause = "runs skip the step " + rep.Step + ": " + rep.Reason
		o.Fix = "enable it, or remove " + o.Policy + " from the table's policy"
	} else if err := t.ValidateProperties(op.Traits().Name); err != nil {
		o.Cause = outcome.OneLine(err)
		o.Fix = "correct that setting, and run " + t.Runner.Commands.On("run", t.Name)
	}
}

// LastRun returns when a scheduled run has last finished the named step on the table, according to the hint. It is zero
// if that is unknown.
func (t Target) LastRun(ctx context.Context, step string) time.Time {
	var stored hint
	_ = t.withHintRecord(ctx, func(ctx context.Context, r records.Record) error { // The hint is optional.
		_, err := r.ReadDated(ctx, &stored)
		return err
	})
	return stored.Steps[step].RanAt
}
