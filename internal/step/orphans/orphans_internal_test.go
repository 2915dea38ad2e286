package orphans

import (
	"io/fs"
	"testing"

	"github.com/stretchr/testify/assert"

	"compactor/internal/catalog"
	"compactor/internal/outcome"
	"compactor/internal/planner"
	"compactor/internal/result"
	"compactor/internal/store"
)

func TestLimitation_NeverHidesAnotherProblem(t *testing.T) {
	unlistable := explainUnlistable(store.ErrListNotSigned)
	assert.Equal(t, outcome.LimitationListing, catalog.LimitationOf(unlistable))
	for _, err := range []error{outcome.ErrSkipped, outcome.ErrPartial, explainUnlistable(fs.ErrPermission), outcome.WithClass(outcome.ErrClaimLost, nil, unlistable)} {
		assert.Empty(t, catalog.LimitationOf(err), err)
	}

	orc, corrupt := planner.Skip{Limitation: outcome.LimitationFileFormat}, planner.Skip{Reason: "corrupt"}
	assert.Equal(t, outcome.LimitationFileFormat, result.Step{Skipped: []planner.Skip{orc}}.SkipLimitation())
	assert.Empty(t, result.Step{Skipped: []planner.Skip{orc, corrupt}}.SkipLimitation())
	assert.Empty(t, result.Step{Skipped: []planner.Skip{orc}, Failed: []planner.Skip{corrupt}}.SkipLimitation())
}
