package runner

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"compactor/internal/outcome"
	"compactor/internal/planner"
	"compactor/internal/result"
)

func TestNextTurn_LeavesTimeForLaterSteps(t *testing.T) {
	t.Parallel()
	now := time.Now()
	r := &Runner{Budget: Budget{Now: func() time.Time { return now }, Deadline: now.Add(time.Hour), ParallelTables: 2}}

	require.Equal(t, 12*time.Minute, r.nextTurn(10, true).ends.Sub(now))
	require.Equal(t, minTurn, r.nextTurn(1000, true).ends.Sub(now))
	require.Equal(t, 30*time.Minute, r.nextTurn(1, true).ends.Sub(now))
	require.Zero(t, r.nextTurn(2, false))
}

func TestAddResumed_KeepsFailuresUntilRetried(t *testing.T) {
	t.Parallel()
	report := func(s result.Step) result.Table {
		return result.Table{Steps: []result.Step{s}}
	}
	run := tableRun{
		report: report(result.Step{Status: outcome.Partial, Failed: make([]planner.Skip, 1)}),
		errs:   []error{outcome.ErrPartial},
	}

	run.addResumed(report(result.Step{Status: outcome.Deferred}), nil)
	require.Equal(t, 3, run.report.ExitCode)
	require.Len(t, run.report.Steps[0].Failed, 1)

	run.addResumed(report(result.Step{Status: outcome.Done}), nil)
	require.Zero(t, run.report.ExitCode)
	require.Empty(t, run.report.Steps[0].Failed)
}
