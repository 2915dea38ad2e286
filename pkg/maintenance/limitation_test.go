package maintenance

import (
	"io/fs"
	"testing"

	"github.com/stretchr/testify/assert"

	"compactor/internal/outcome"
	"compactor/internal/store"
)

func TestLimitation_NeverHidesAnotherProblem(t *testing.T) {
	unlistable := explainUnlistable(store.ErrListNotSigned)
	assert.Equal(t, outcome.LimitationListing, LimitationOf(unlistable))
	for _, err := range []error{outcome.ErrSkipped, outcome.ErrPartial, explainUnlistable(fs.ErrPermission), outcome.WithClass(outcome.ErrClaimLost, nil, unlistable)} {
		assert.Empty(t, LimitationOf(err), err)
	}

	orc, corrupt := Skip{Limitation: outcome.LimitationFileFormat}, Skip{Reason: "corrupt"}
	assert.Equal(t, outcome.LimitationFileFormat, StepReport{Skipped: []Skip{orc}}.SkipLimitation())
	assert.Empty(t, StepReport{Skipped: []Skip{orc, corrupt}}.SkipLimitation())
	assert.Empty(t, StepReport{Skipped: []Skip{orc}, Failed: []Skip{corrupt}}.SkipLimitation())
}

func TestLimitation_TableStatusFollowsOtherSteps(t *testing.T) {
	for other, want := range map[outcome.Status]outcome.Status{outcome.Done: outcome.Done, outcome.Deferred: outcome.Deferred, outcome.NothingToDo: outcome.Skipped} {
		rep := TableReport{Steps: []StepReport{{Status: other}, {Status: outcome.Skipped, Limitation: outcome.LimitationNessie}}}
		rep.Close(nil)
		assert.Equal(t, want, rep.Status)
	}
}
