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

func TestStep_AddRoundCountsOnlyCommittedChanges(t *testing.T) {
	var s result.Step
	s.AddRound(result.Round{
		Committed: true, SnapshotID: new(int64(7)), Groups: 2, ClaimWait: 1, ClaimHold: 5, LongestHold: 4,
		Change: result.Change{FilesIn: 6, FilesOut: 2},
	})
	s.AddRound(result.Round{Groups: 1, ClaimWait: 2, ClaimHold: 3, LongestHold: 3, Change: result.Change{FilesIn: 9}})

	assert.Equal(t, []result.Seconds{3, 8, 4}, []result.Seconds{s.ClaimWait, s.ClaimHold, s.LongestHold})
	assert.Equal(t, result.Change{FilesIn: 6, FilesOut: 2}, s.Rewritten)
	assert.Equal(t, new(int64(7)), s.SnapshotAfter)
	rounds, groups := s.Committed()
	assert.Equal(t, []int{1, 2}, []int{rounds, groups})
}
