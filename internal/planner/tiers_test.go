package planner

import (
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestSplitByTier(t *testing.T) {
	for name, c := range map[string]struct{ sizes, merge, leave []int64 }{
		"none":                 {},
		"one":                  {[]int64{5}, nil, []int64{5}},
		"equal":                {[]int64{5, 5}, []int64{5, 5}, nil},
		"twice the rest":       {[]int64{3, 12, 3}, []int64{3, 12, 3}, nil},
		"more than twice":      {[]int64{3, 13, 3}, []int64{3, 3}, []int64{13}},
		"several tiers":        {[]int64{1000, 1, 100, 1}, []int64{1, 1}, []int64{1000, 100}},
		"a gap below the top":  {[]int64{1, 100, 150}, []int64{1, 100, 150}, nil},
		"sums beyond an int64": {[]int64{1 << 62, 1 << 62, 1 << 62}, []int64{1 << 62, 1 << 62, 1 << 62}, nil},
	} {
		merge, leave := SplitByTier(c.sizes, func(size int64) int64 { return size })
		assert.Equal(t, c.merge, merge, name)
		assert.Equal(t, c.leave, leave, name)
	}
}

// newReplayWithLargeFile returns a table with a recent file of 200 MiB, and 2.5 MiB in the given number of files.
func newReplayWithLargeFile(t *testing.T, files int) *replay {
	r := newReplay(t, false)
	r.options.RequireGain = false // Only the tiers keep the large file out.
	r.commit(0)
	r.ingest(0, 1, 200.0/512)
	r.ingest(0, files, 2.5/512)
	return r
}

func TestTiers_HoldBackLargeFile(t *testing.T) {
	r := newReplayWithLargeFile(t, 5)
	_, p := r.plan()
	require.Len(t, p.Groups, 1)
	assert.Len(t, p.Groups[0].Files, 5)
	assert.Equal(t, HeldBack{Files: 1, Bytes: 200 * mib}, p.HeldBack)

	_, p = newReplayWithLargeFile(t, 4).plan()
	assert.Empty(t, p.Groups)
	assert.Equal(t, "no partition has 5 or more small files of similar size (compact --min-input-files or --rewrite-all)", p.Reason)

	r.options.RewriteAll = true
	assert.Equal(t, 6, r.run())
}

func TestTierEstimate_AgreesWithPlan(t *testing.T) {
	for files := 5; files < 2*neglectedFiles; files++ {
		r := newReplayWithLargeFile(t, files)
		var estimate TierEstimate
		for _, e := range r.entries {
			estimate.Add(entrySize(e))
		}

		_, p := r.plan()
		merged, bytes := estimate.Mergeable()
		assert.Len(t, p.Groups[0].Files, int(merged))
		assert.Equal(t, p.Groups[0].Bytes, bytes)
	}
}

func TestTiers_KeepFileWithDeletes(t *testing.T) {
	r := newReplayWithLargeFile(t, 2)
	large := r.entries[0]
	r.addPositions("0", large.Path(), large.File.Count()/2)
	assert.Equal(t, 3, r.run())
}

func TestTiers_MergeNeglectedPartitionOnce(t *testing.T) {
	r := newReplayWithLargeFile(t, neglectedFiles)
	assert.Equal(t, neglectedFiles+1, r.run())

	r.commit(time.Hour)
	r.ingest(0, neglectedFiles, 2.5/512)
	assert.Equal(t, neglectedFiles, r.run())
}

func TestTiers_SettleQuietPartitionOnce(t *testing.T) {
	r := newReplayWithLargeFile(t, 5)
	require.Equal(t, 5, r.run())
	r.commit(quietPeriod - time.Minute)
	require.Zero(t, r.run())
	r.commit(time.Minute)
	require.Equal(t, 2, r.run())

	for range 100 {
		r.commit(2 * quietPeriod)
		r.ingest(0, 1, 0.5/512)
		r.run()
		r.commit(2 * quietPeriod)
		r.run()
	}
	assert.Less(t, r.rewritten, int64(205+8*50)*mib, "the large file is rewritten only once")
}

func TestTiers_SettleFewFilesButNoTrickle(t *testing.T) {
	few := newReplayWithLargeFile(t, 3)
	few.commit(2 * quietPeriod)
	assert.Equal(t, 4, few.run(), "fewer than MinInputFiles are merged too")

	trickle := newReplayWithLargeFile(t, 0)
	trickle.ingest(0, 5, 1.0/512)
	trickle.commit(2 * quietPeriod)
	assert.Equal(t, 5, trickle.run(), "the late rows are merged only with each other")
}
