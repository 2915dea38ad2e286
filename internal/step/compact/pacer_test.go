package compact

import (
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"compactor/internal/iceberg/snapshot"
	"compactor/internal/iceberg/sortorder"
	"compactor/internal/parquet/rowsort"
	"compactor/internal/planner"
)

func uniformGroups(groups, filesPerGroup int, fileSize int64) []planner.Group {
	return slices.Repeat([]planner.Group{{Files: make([]snapshot.File, filesPerGroup), Bytes: int64(filesPerGroup) * fileSize, Outputs: 1}}, groups)
}

func TestPacer_SimulatedRounds(t *testing.T) {
	const hold, ms = 15 * time.Second, time.Millisecond
	claimed, noClaim := Options{}, Options{LockingDisabled: true}
	small, huge, large := uniformGroups(300, 5, 1<<10), uniformGroups(5000, 20, 1<<10), uniformGroups(30, 2, 100<<20)
	minuteLeft := func() time.Duration { return time.Minute }

	for name, c := range map[string]struct {
		opts              Options
		noHoldLimit       bool
		groups            []planner.Group
		perFile, overhead time.Duration
		contended         bool
		maxRounds         int
		longest           time.Duration
	}{
		"tiny files":             {opts: claimed, groups: small, perFile: 5 * ms, overhead: time.Second, maxRounds: 2, longest: hold},
		"100,000 files":          {opts: claimed, groups: huge, perFile: 2 * ms, overhead: time.Second, maxRounds: 18, longest: hold},
		"slow store":             {opts: claimed, groups: small, perFile: 30 * ms, maxRounds: 4, longest: hold},
		"tiny after large files": {opts: claimed, groups: slices.Concat(large, small), perFile: 20 * ms, maxRounds: 15, longest: hold},
		"large after tiny files": {opts: claimed, groups: slices.Concat(small, large), perFile: ms, maxRounds: 15, longest: hold},
		"slow commits":           {opts: claimed, groups: huge, perFile: ms, overhead: hold, maxRounds: 30, longest: hold + hold/4},
		"rate limit":             {opts: Options{RequestsPerSecond: 10}, groups: small, perFile: 100 * ms, maxRounds: 12, longest: hold},
		"no hold limit":          {noHoldLimit: true, groups: huge, perFile: ms, maxRounds: 1, longest: time.Hour},
		"no claim, small job":    {opts: noClaim, groups: slices.Concat(small, large), perFile: 5 * ms, maxRounds: 1, longest: 5 * time.Minute},
		"no claim, large job":    {opts: noClaim, groups: huge, perFile: 4 * ms, maxRounds: 2, longest: 5 * time.Minute},
		"no claim, contended":    {opts: noClaim, groups: small, perFile: 30 * ms, contended: true, maxRounds: 4, longest: hold},
		"little time left":       {opts: Options{LockingDisabled: true, TimeLeft: minuteLeft}, noHoldLimit: true, groups: huge, perFile: 4 * ms, maxRounds: 8, longest: time.Minute},
	} {
		t.Run(name, func(t *testing.T) {
			p, rounds := newPacer(c.opts, hold), 0
			if c.noHoldLimit {
				p.maxHold = 0
			}
			for groups := c.groups; len(groups) > 0; rounds++ {
				n := p.roundSize(groups, c.contended)
				var rewrite time.Duration
				for _, g := range groups[:n] {
					rewrite += time.Duration(len(g.Files))*c.perFile + time.Duration(g.Bytes)*10 // 100 MB/s
				}

				require.LessOrEqual(t, rewrite+c.overhead, c.longest)
				p.observe(groups[:n], rewrite, rewrite+c.overhead)
				groups = groups[n:]
			}
			require.LessOrEqual(t, rounds, c.maxRounds)
		})
	}
}

func TestPacer_EstimatesRounds(t *testing.T) {
	groups := uniformGroups(3, 2, 1<<20)
	require.Equal(t, 3, estimateRounds(groups, newPacer(Options{}, time.Nanosecond)))

	p := newPacer(Options{}, 15*time.Second)
	require.Equal(t, 1, estimateRounds(groups, p))
	p.opts.Sort.BytesPerSecond = 200 << 10
	require.Equal(t, 3, estimateRounds(groups, p), "the bandwidth is limited")
}

func sortedGroup(bytes int64) planner.Group {
	return planner.Group{Bytes: bytes, Sorting: sortorder.Sorting{Order: rowsort.Order{Keys: make([]rowsort.Key, 1)}}}
}

func TestPacer_UsesAllCoresUnlessWritersWait(t *testing.T) {
	for want, o := range map[int]Options{
		1: {Parallel: 4},
		3: {Parallel: 3, ClaimOnlyCommits: true},
		6: {Parallel: 8, LockingDisabled: true},
	} {
		p := newPacer(o, time.Nanosecond)
		require.Equal(t, want, p.roundSize(slices.Repeat([]planner.Group{sortedGroup(100)}, 6), false))
	}
}

func TestPacer_DistributedRounds(t *testing.T) {
	groups := uniformGroups(100_000, 2, 512<<20)
	o := Options{Distributed: true, Parallel: 100}
	unlimited, p := newPacer(o, 0), newPacer(o, 15*time.Second)
	require.Equal(t, MaxRoundTasks, unlimited.roundSize(groups, false))
	require.Equal(t, 100, p.roundSize(groups, false), "one group for each worker")

	p.observe(groups[:100], 2*time.Minute, 2*time.Minute)
	require.Equal(t, 200, p.roundSize(groups, false), "250 groups would fit, but leave half of the workers idle")
}
