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

// longestWait simulates runs over 50 tables that always have work. A run ends after perRun tables, or at one of the first
// killers tables. It returns the most runs that any table has needed to be started again.
func longestWait(perRun, killers int, hasHint func(table int) bool) (longest int) {
	const tables = 50
	var stored [tables]attempt
	var lastStart [tables]int
	for n := 1; n <= 300; n++ {
		now := time.Unix(int64(n)*3600, 0)
		var runs []*tableRun
		for i, last := range stored {
			runs = append(runs, &tableRun{last: last})
			if n > 200 { // Tables without a first attempt are placed at random.
				longest = max(longest, n-lastStart[i])
			}
		}

		for _, run := range schedule(runs, now)[:perRun] {
			i := slices.Index(runs, run)
			lastStart[i] = n
			state := finished
			if i < killers {
				state = running
			}
			if hasHint(i) {
				stored[i] = attempt{Run: now, State: state}
			}
			if state == running {
				break
			}
		}
	}
	return longest
}

func TestSchedule_StarvesNoTable(t *testing.T) {
	t.Parallel()
	always := func(int) bool { return true }
	require.Equal(t, 1, longestWait(50, 1, always), "a table that kills the process goes last")
	require.Equal(t, 3, longestWait(50, 3, always))
	require.Equal(t, 5, longestWait(10, 0, always), "short runs take the tables in rotation")
	require.Less(t, longestWait(50, 1, func(int) bool { return false }), 40, "no table can store a hint")
	require.Less(t, longestWait(50, 1, func(i int) bool { return i > 0 }), 40, "the killer cannot store a hint")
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
	for _, c := range []struct {
		duration, left, want           time.Duration // in minutes
		othersWait, hasWorked, isShort bool
	}{
		{duration: 50, left: 50, othersWait: true, want: 10},
		{duration: 8, left: 7, othersWait: true, want: 2},
		{duration: 8, left: 7, want: 7},
		{duration: 8, left: 1, want: 1, isShort: true},
		{duration: 8, left: 1, othersWait: true, hasWorked: true, want: 2},
	} {
		now := time.Now()
		r := &Runner{Config: new(config.Config)}
		r.Config.Claim.Timeout = config.Duration(10 * time.Minute)
		r.Budget = Budget{Now: func() time.Time { return now }, MaxDuration: c.duration * time.Minute, Deadline: now.Add(c.left * time.Minute)}

		timeout, isShort := Target{Runner: r, othersWait: c.othersWait}.claimTimeout(c.hasWorked)
		require.Equal(t, []any{c.want * time.Minute, c.isShort}, []any{timeout, isShort}, c)
	}
}

// A step's own command loads the hint for the schedule, and must still read every manifest.
func TestColdManifests_ApplyOnlyToScheduledSteps(t *testing.T) {
	t.Parallel()
	h := &hint{Steps: map[string]stepHint{result.StepCompact: {Cold: new(snapshot.Cold)}}}
	require.NotNil(t, Target{hint: h}.ColdManifests())
	require.Nil(t, Target{hint: h, explicit: true}.ColdManifests())
}
