package compact

import (
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"compactor/internal/iceberg/snapshot"
	"compactor/internal/planner"
)

func uniformGroups(groups, filesPerGroup int, fileSize int64) []planner.Group {
	return slices.Repeat([]planner.Group{{Files: make([]snapshot.File, filesPerGroup), Bytes: int64(filesPerGroup) * fileSize, Outputs: 1}}, groups)
}

func TestPacer_SimulatedRounds(t *testing.T) {
	const hold, ms = 15 * time.Second, time.Millisecond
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
		"tiny files":             {contended: true, groups: small, perFile: 5 * ms, overhead: time.Second, maxRounds: 2, longest: hold},
		"100,000 files":          {contended: true, groups: huge, perFile: 2 * ms, overhead: time.Second, maxRounds: 18, longest: hold},
		"slow store":             {contended: true, groups: small, perFile: 30 * ms, maxRounds: 4, longest: hold},
		"tiny after large files": {contended: true, groups: slices.Concat(large, small), perFile: 20 * ms, maxRounds: 15, longest: hold},
		"large after tiny files": {contended: true, groups: slices.Concat(small, large), perFile: ms, maxRounds: 15, longest: hold},
		"slow commits":           {contended: true, groups: huge, perFile: ms, overhead: hold, maxRounds: 30, longest: hold + hold/4},
		"rate limit":             {opts: Options{RequestsPerSecond: 10}, contended: true, groups: small, perFile: 100 * ms, maxRounds: 12, longest: hold},
		"no hold limit":          {noHoldLimit: true, groups: huge, perFile: ms, maxRounds: 1, longest: time.Hour},
		"small job":              {groups: slices.Concat(small, large), perFile: 5 * ms, maxRounds: 1, longest: 5 * time.Minute},
		"large job":              {groups: huge, perFile: 4 * ms, maxRounds: 2, longest: 5 * time.Minute},
		"little time left":       {opts: Options{TimeLeft: minuteLeft}, noHoldLimit: true, groups: huge, perFile: 4 * ms, maxRounds: 8, longest: time.Minute},
	} {
		t.Run(name, func(t *testing.T) {
			p, rounds := newPacer(c.opts, hold), 0
			p.contended = c.contended
			if c.noHoldLimit {
				p.maxHold = 0
			}
			for groups := c.groups; len(groups) > 0; rounds++ {
				n := p.roundSize(groups)
				var rewrite time.Duration
				for _, g := range groups[:n] {
					rewrite += time.Duration(len(g.Files))*c.perFile + time.Duration(g.Bytes)*10 // 100 MB/s
				}

				require.LessOrEqual(t, rewrite+c.overhead, c.longest)
				p.observe(groups[:n], 0, rewrite, rewrite+c.overhead)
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
	p.opts.Sort.BytesPerSecond = 10 << 10
	require.Equal(t, 3, estimateRounds(groups, p), "the bandwidth is limited")
}

func TestPacer_UsesAllCoresWithinLimits(t *testing.T) {
	left := func(d time.Duration) func() time.Duration { return func() time.Duration { return d } }
	bandwidth := func(bytes int64) SortLimits { return SortLimits{BytesPerSecond: bytes} }
	groups := uniformGroups(200, 1024, 1<<20)

	for name, c := range map[string]struct {
		opts        Options
		last        time.Duration // of a round of 64 groups
		invalidated int
		want        int
	}{
		"first round":             {want: 64},
		"slow groups":             {last: time.Hour, want: 64},
		"distant deadline":        {opts: Options{TimeLeft: left(time.Hour)}, last: 10 * time.Minute, want: 64},
		"near deadline":           {opts: Options{TimeLeft: left(time.Minute)}, last: 10 * time.Minute, want: 6},
		"past deadline":           {opts: Options{TimeLeft: left(-time.Minute)}, want: 1},
		"ample bandwidth":         {opts: Options{Sort: bandwidth(4 << 30)}, want: 64},
		"low bandwidth":           {opts: Options{Sort: bandwidth(1 << 20)}, want: 1},
		"bandwidth and deadline":  {opts: Options{Sort: bandwidth(256 << 20), TimeLeft: left(5 * time.Second)}, want: 1},
		"burst":                   {opts: Options{Sort: bandwidth(256 << 20), TimeLeft: left(time.Minute)}, last: time.Minute, want: 15},
		"rate limit and deadline": {opts: Options{RequestsPerSecond: 10, TimeLeft: left(2 * time.Minute)}, want: 1},
		"orphan age":              {opts: Options{RequestsPerSecond: 1}, want: 5},
		"one busy partition":      {last: 4 * time.Minute, invalidated: 1, want: 80},
		"many busy partitions":    {last: 4 * time.Minute, invalidated: 16, want: 4},
	} {
		t.Run(name, func(t *testing.T) {
			c.opts.Parallel = 64
			p := newPacer(c.opts, 15*time.Second)
			if c.last > 0 {
				p.observe(groups[:64], c.invalidated, c.last, c.last)
			}
			require.Equal(t, c.want, p.roundSize(groups))
		})
	}
}

func TestPacer_DistributedRounds(t *testing.T) {
	groups := uniformGroups(100_000, 2, 512<<20)
	o := Options{Distributed: true, Parallel: 100}
	unlimited, p := newPacer(o, 0), newPacer(o, 15*time.Second)
	require.Equal(t, MaxRoundTasks, unlimited.roundSize(groups))
	require.Equal(t, 100, p.roundSize(groups), "one group for each worker")

	p.observe(groups[:100], 0, 2*time.Minute, 2*time.Minute)
	require.Equal(t, 200, p.roundSize(groups), "250 groups would fit, but leave half of the workers idle")
}
