package report

import (
	"errors"
	"testing"

	"github.com/stretchr/testify/require"

	"compactor/internal/outcome"
	"compactor/internal/planner"
	"compactor/internal/result"
)

// Each code belongs to one step, except that any step may find no snapshot.
func TestExplain_EveryCodeHasASentence(t *testing.T) {
	steps := []result.Step{
		{Plan: &result.Plan{}, Skipped: []planner.Skip{{Subject: "file", Reason: "corrupt"}}},
		{TTL: &result.TTL{}},
		{Manifests: &result.Manifests{}},
		{Statistics: &result.Statistics{}},
		{Expire: &result.Expire{}},
		{Orphans: &result.Orphans{}},
		{Restore: &result.Restore{}},
		{UndoTTL: &result.UndoTTL{}},
	}

	for code := result.Interrupted + 1; code < result.NumCodes; code++ {
		var sentences []string
		for _, s := range steps {
			s.Code, s.Detail = code, "detail"
			if code == result.RepairFinished && s.Plan != nil { // The sentence of a repair does not depend on its code.
				s = result.Step{Code: code, Repair: &result.Repair{}}
			}
			require.NoError(t, Explain(&s, "db.events", nil))
			if s.Reason != "" {
				sentences = append(sentences, s.Reason)
			}
		}

		want := 1
		switch code {
		case result.NoSnapshot, result.TableDisabled, result.TableReadOnly, result.StepDisabled, result.TableDropped, result.TableUnchanged:
			want = len(steps)
		}
		require.Len(t, sentences, want, "code %d", code)
	}
}

func TestExplain_InterruptedStepShowsItsError(t *testing.T) {
	s, cause := result.Step{Code: result.Interrupted}, errors.New("disk full")

	require.Equal(t, cause, Explain(&s, "db.events", cause))
	require.Equal(t, "disk full", s.Reason)
}

func TestExplain_AddsReasonToError(t *testing.T) {
	s := result.Step{Code: result.CleanupUnsafe, Detail: "catalog unavailable", Expire: &result.Expire{Snapshots: make([]result.ExpiredSnapshot, 2)}}

	err := Explain(&s, "db.events", outcome.ErrPartial)
	require.Equal(t, "2 snapshots expired, but no file was deleted: catalog unavailable", s.Reason)
	require.ErrorIs(t, err, outcome.ErrPartial)
	require.EqualError(t, err, s.Reason+": "+outcome.ErrPartial.Error())
}

func TestExplain_ManifestsWithoutLiveFilesAreDropped(t *testing.T) {
	step := result.Step{Code: result.MergePlanned, Manifests: &result.Manifests{Rewritten: 2}}
	require.Equal(t, "would drop 2 manifests without live files", manifestsReason(step))

	step.Code = result.Merged
	require.Equal(t, "2 manifests without live files dropped", manifestsReason(step))
}
