package maintenance

import (
	"io/fs"
	"testing"

	"github.com/stretchr/testify/assert"

	"compactor/internal/planner"
	"compactor/internal/store"
)

func TestLimitation_NeverHidesAnotherProblem(t *testing.T) {
	unlistable := explainUnlistable(store.ErrListNotSigned)
	assert.Equal(t, LimitationListing, LimitationOf(unlistable))
	for _, err := range []error{ErrSkipped, ErrPartial, explainUnlistable(fs.ErrPermission), withClass(ErrClaimLost, nil, unlistable)} {
		assert.Empty(t, LimitationOf(err), err)
	}

	orc, corrupt := Skip{Limitation: planner.LimitationFileFormat}, Skip{Reason: "corrupt"}
	assert.Equal(t, planner.LimitationFileFormat, StepReport{Skipped: []Skip{orc}}.SkipLimitation())
	assert.Empty(t, StepReport{Skipped: []Skip{orc, corrupt}}.SkipLimitation())
	assert.Empty(t, StepReport{Skipped: []Skip{orc}, Failed: []Skip{corrupt}}.SkipLimitation())
}

func TestLimitation_TableStatusFollowsOtherSteps(t *testing.T) {
	for other, want := range map[Status]Status{StatusDone: StatusDone, StatusDeferred: StatusDeferred, StatusNothingToDo: StatusSkipped} {
		rep := TableReport{Steps: []StepReport{{Status: other}, {Status: StatusSkipped, Limitation: LimitationNessie}}}
		rep.Close(0)
		assert.Equal(t, want, rep.Status)
	}
}
