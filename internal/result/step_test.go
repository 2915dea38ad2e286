package result_test

import (
	"testing"

	"github.com/stretchr/testify/assert"

	"compactor/internal/outcome"
	"compactor/internal/result"
)

func TestLimitation_TableStatusFollowsOtherSteps(t *testing.T) {
	for other, want := range map[outcome.Status]outcome.Status{outcome.Done: outcome.Done, outcome.Deferred: outcome.Deferred, outcome.NothingToDo: outcome.Skipped} {
		rep := result.Table{Steps: []result.Step{{Status: other}, {Status: outcome.Skipped, Limitation: outcome.LimitationNessie}}}
		rep.Close(nil)
		assert.Equal(t, want, rep.Status)
	}
}
