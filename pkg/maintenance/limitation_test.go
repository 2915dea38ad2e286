package maintenance

import (
	"io/fs"
	"testing"

	"github.com/stretchr/testify/assert"

	"compactor/internal/outcome"
	"compactor/internal/planner"
	"compactor/internal/result"
	"compactor/internal/store"
)

func TestLimitation_NeverHidesAnotherProblem(t *testing.T) {
	unlistable := explainUnlistable(store.ErrListNotSigned)
	assert.Equal(t, outcome.LimitationListing, LimitationOf(unlistable))
	for _, err := range []error{outcome.ErrSkipped, outcome.ErrPartial, explainUnlistable(fs.ErrPermission), outcome.WithClass(outcome.ErrClaimLost, nil, unlistable)} {
		assert.Empty(t, LimitationOf(err), err)
	}

	orc, corrupt := planner.Skip{Limitation: outcome.LimitationFileFormat}, planner.Skip{Reason: "corrupt"}
	assert.Equal(t, outcome.LimitationFileFormat, result.Step{Skipped: []planner.Skip{orc}}.SkipLimitation())
	assert.Empty(t, result.Step{Skipped: []planner.Skip{orc, corrupt}}.SkipLimitation())
	assert.Empty(t, result.Step{Skipped: []planner.Skip{orc}, Failed: []planner.Skip{corrupt}}.SkipLimitation())
}

func TestLimitation_TableStatusFollowsOtherSteps(t *testing.T) {
	for other, want := range map[outcome.Status]outcome.Status{outcome.Done: outcome.Done, outcome.Deferred: outcome.Deferred, outcome.NothingToDo: outcome.Skipped} {
		rep := result.Table{Steps: []result.Step{{Status: other}, {Status: outcome.Skipped, Limitation: outcome.LimitationNessie}}}
		rep.Close(nil)
		assert.Equal(t, want, rep.Status)
	}
}
