package runner

import (
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"compactor/internal/config"
	"compactor/internal/iceberg/snapshot"
	"compactor/internal/result"
)

// simulatedLake has 50 tables that always have work. Each count selects the tables with the lowest numbers.
type simulatedLake struct {
	tablesPerRun      int // the tables that a run reaches before its time is up
	crashingTables    int // these kill the process
	tablesWithoutHint int // these cannot record that they were started
}

// longestWait returns the most runs that any table of the lake has to wait until it is started again.
func longestWait(lake simulatedLake) (longest int) {
	const (
		tables = 50
		runs   = 300
		warmUp = 200 // Tables without a first attempt are placed at random, so the first runs do not count.
	)
	var hints [tables]attempt
	var lastStartedIn [tables]int

	for run := 1; run <= runs; run++ {
		now := time.Unix(0, 0).Add(time.Duration(run) * time.Hour)
		if run > warmUp {
			longest = max(longest, run-slices.Min(lastStartedIn[:]))
		}

		var all []*tableRun
		for _, hint := range hints {
			all = append(all, &tableRun{last: hint})
		}
		for _, started := range schedule(all, now)[:lake.tablesPerRun] {
			table := slices.Index(all, started)
			lastStartedIn[table] = run

			crashes := table < lake.crashingTables
			hint := attempt{Run: now, State: finished}
			if crashes {
				hint.State = running
			}
			if table >= lake.tablesWithoutHint {
				hints[table] = hint
			}
			if crashes {
				break
			}
		}
	}
	return longest
}

func TestSchedule_StarvesNoTable(t *testing.T) {
	t.Parallel()
	require.Equal(t, 1, longestWait(simulatedLake{tablesPerRun: 50, crashingTables: 1}), "a table that kills the process goes last")
	require.Equal(t, 3, longestWait(simulatedLake{tablesPerRun: 50, crashingTables: 3}))
	require.Equal(t, 5, longestWait(simulatedLake{tablesPerRun: 10}), "short runs take the tables in rotation")
	require.Less(t, longestWait(simulatedLake{tablesPerRun: 50, crashingTables: 1, tablesWithoutHint: 50}), 40, "no table can store a hint")
	require.Less(t, longestWait(simulatedLake{tablesPerRun: 50, crashingTables: 1, tablesWithoutHint: 1}), 40, "the crashing table cannot store a hint")
}

// A precheck has stored the hint of such a table, so its place need not be left to chance.
func TestSchedule_TableThatWasNeverReachedGoesFirst(t *testing.T) {
	t.Parallel()
	now := time.Now()
	for range 100 {
		served := &tableRun{last: attempt{Run: now.Add(-time.Hour)}}
		waiting := &tableRun{last: attempt{State: unfinished}}
		require.Same(t, waiting, schedule([]*tableRun{served, waiting}, now)[0])
	}
}

func TestClaimTimeout_LeavesTimeForOtherTables(t *testing.T) {
	t.Parallel()
	const minute = time.Minute
	for name, c := range map[string]struct {
		maxDuration, timeLeft time.Duration
		othersWait, hasWorked bool
		want                  time.Duration
		wantShort             bool
	}{
		"a long run has the configured timeout":    {maxDuration: 50 * minute, timeLeft: 50 * minute, othersWait: true, want: 10 * minute},
		"a short run leaves time for other tables": {maxDuration: 8 * minute, timeLeft: 7 * minute, othersWait: true, want: 2 * minute},
		"the last table may use all the time":      {maxDuration: 8 * minute, timeLeft: 7 * minute, want: 7 * minute},
		"the deadline cuts the wait short":         {maxDuration: 8 * minute, timeLeft: minute, want: minute, wantShort: true},
		"finished work may wait past the deadline": {maxDuration: 8 * minute, timeLeft: minute, othersWait: true, hasWorked: true, want: 2 * minute},
	} {
		now := time.Now()
		r := &Runner{Config: new(config.Config)}
		r.Config.Claim.Timeout = config.Duration(10 * minute)
		r.Budget = Budget{Now: func() time.Time { return now }, MaxDuration: c.maxDuration, Deadline: now.Add(c.timeLeft)}

		timeout, isShort := Target{Runner: r, othersWait: c.othersWait}.claimTimeout(c.hasWorked)
		require.Equal(t, c.want, timeout, name)
		require.Equal(t, c.wantShort, isShort, name)
	}
}

// A step's own command loads the hint for the schedule, and must still read every manifest.
func TestColdManifests_ApplyOnlyToScheduledSteps(t *testing.T) {
	t.Parallel()
	h := &hint{Steps: map[string]stepHint{result.StepCompact: {Cold: new(snapshot.Cold)}}}
	require.NotNil(t, Target{hint: h}.ColdManifests())
	require.Nil(t, Target{hint: h, explicit: true}.ColdManifests())
}
