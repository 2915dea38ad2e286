package maintenance

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/engine"
	"compactor/internal/iceberg/sortorder"
	"compactor/internal/parquet/rowsort"
	"compactor/internal/planner"
	"compactor/internal/tableio"
	"compactor/internal/testing/tabletest"
)

func TestSortLimits_TightestApplies(t *testing.T) {
	for name, c := range map[string]struct {
		opts  CompactOptions
		bytes int64
		flag  string
	}{
		"held claim":   {CompactOptions{}, 500, "--claim-scope commit"},
		"no claim":     {CompactOptions{NoClaim: true}, 100 << 30, "--max-file-group-size"},
		"commit scope": {CompactOptions{Unclaimed: true}, 100 << 30, "--max-file-group-size"},
		"small disk":   {CompactOptions{Sort: SortLimits{SpillBytes: 70}}, 70, "--temp-dir"},
		"time budget":  {CompactOptions{NoClaim: true, Sort: SortLimits{MaxDuration: time.Minute}}, 3000, "--max-duration"},
		"throttled":    {CompactOptions{NoClaim: true, Parallel: 4, Sort: SortLimits{BytesPerSecond: 100}}, 25 * 12 * 3600, "--bandwidth"},
		"workers":      {CompactOptions{Distributed: true, Sort: SortLimits{SpillBytes: 70}}, 8 << 30, "--max-hold 0"},
	} {
		c.opts.MaxHold, c.opts.Sort.MaxBytes = 10*time.Second, 100<<30
		limit := c.opts.sortLimit(100)
		require.Equal(t, c.bytes, limit.bytes, name)
		require.Contains(t, limit.advice, c.flag, name)
	}
}

func TestRecordedThroughput_UsesLatestValidValue(t *testing.T) {
	at := func(ms int64, value string) table.Snapshot {
		return table.Snapshot{TimestampMs: ms, Summary: &table.Summary{Properties: iceberg.Properties{summarySortThroughput: value}}}
	}

	require.EqualValues(t, assumedBytesPerSecond, recordedThroughput([]table.Snapshot{{}}))
	require.EqualValues(t, 7, recordedThroughput([]table.Snapshot{at(2, "7"), at(1, "9"), at(3, "-1"), at(4, "fast")}))
	require.Equal(t, maxThroughput, recordedThroughput([]table.Snapshot{at(1, "9000000000000000000")}))
}

func sortedGroup(bytes int64) planner.Group {
	return planner.Group{Bytes: bytes, Sorting: sortorder.Sorting{Order: rowsort.Order{Keys: make([]rowsort.Key, 1)}}}
}

func TestMeasureSort_ShortSortOnlyRaisesEstimate(t *testing.T) {
	c := compaction{opts: CompactOptions{MaxHold: time.Minute, Sort: SortLimits{MaxBytes: 1}}, sortRate: 100}
	measure := func(bytes int64, checkTime time.Duration) throughput {
		c.measureSort([]engine.Result{{Group: sortedGroup(bytes), Elapsed: time.Second}}, checkTime)
		return c.sortRate
	}

	require.EqualValues(t, 100, measure(10, 0))
	require.EqualValues(t, 200, measure(200, 0))
	require.EqualValues(t, 10, measure(200, 19*time.Second))
}

func TestPacer_UsesAllCoresUnlessWritersWait(t *testing.T) {
	for want, o := range map[int]CompactOptions{
		1: {Parallel: 4},
		2: {Parallel: 4, NoClaim: true, Sort: SortLimits{SpillBytes: 250}},
		3: {Parallel: 3, Unclaimed: true},
		6: {Parallel: 8, NoClaim: true},
	} {
		o.MaxHold = time.Nanosecond
		p := newPacer(o)
		require.Equal(t, want, p.roundSize(slices.Repeat([]planner.Group{sortedGroup(100)}, 6), false))
	}
}

// hourLongRewriter reports that every group took an hour.
type hourLongRewriter struct{ Rewriter }

func (s hourLongRewriter) Rewrite(ctx context.Context, tbl *table.Table, files *tableio.Files, groups []planner.Group) ([]engine.Result, error) {
	results, err := s.Rewriter.Rewrite(ctx, tbl, files, groups)
	for i := range results {
		results[i].Elapsed = time.Hour
	}
	return results, err
}

// sortAllOptions returns options whose smallest group is one file.
func sortAllOptions(maxBytes int64) CompactOptions {
	return CompactOptions{
		MaxHold: 15 * time.Second, Sort: SortLimits{MaxBytes: maxBytes},
		RequestsPerSecond: 1, // The first round has one group.
		Plan:              planner.Options{SortBy: "id", RewriteAll: true, MaxGroupBytes: 1},
	}
}

func TestSortLimits_FollowMeasuredThroughput(t *testing.T) {
	f := newFixture(t, fixtureOptions{})
	tbl := f.createWithFiles(6)
	rows := tabletest.Rows(t, tbl)
	f.maintainer.Rewriter = hourLongRewriter{f.maintainer.Rewriter}

	// After the first of two groups, the second is split.
	rep, err := f.compact(sortAllOptions(3 * tabletest.LargestFileSize(t, tbl)))
	require.NoError(t, err)
	require.Equal(t, 4, rep.Groups)
	require.Len(t, rep.SortNotes, 2)
	require.Contains(t, rep.SortNotes[1], "split to fit --max-hold")
	require.Equal(t, rows, tabletest.Rows(t, f.load()))

	// The next run finds the measurement in the table.
	o := sortAllOptions(1 << 30)
	o.DryRun = true
	rep, err = f.compact(o)
	require.NoError(t, err)
	require.Len(t, rep.SortNotes, 2)
	require.Regexp(t, "1 partition is sorted in up to 4 groups.*--claim-scope commit", rep.SortNotes[0])
	require.Contains(t, rep.SortNotes[1], "longer than --max-hold")

	// Workers hold no claim, so the measurement does not limit their groups.
	tasks, err := f.maintainer.Tasks(t.Context(), f.load(), sortAllOptions(1<<30))
	require.NoError(t, err)
	require.Len(t, tasks, 1)
	require.NoError(t, f.maintainer.Work(t.Context(), f.load(), tasks, 1, func(r TaskResult) error {
		if r.Error != "" {
			t.Error(r.Error)
		}
		return nil
	}))
}

func TestSortLimits_ShrinkAfterConflict(t *testing.T) {
	f := newFixture(t, fixtureOptions{})
	rows := tabletest.Rows(t, f.createWithFiles(4))

	var replaced bool
	f.cat.beforeCommit = func() {
		if replaced {
			return
		}
		replaced = true
		_, err := New(f.openCatalog(nil), newFakeClaim()).Compact(t.Context(), f.load(), CompactOptions{Plan: planner.Options{RewriteAll: true, MaxFiles: 1}})
		require.NoError(t, err)
	}

	o := sortAllOptions(1 << 30)
	o.NoClaim = true
	rep, err := f.compact(o)
	require.NoError(t, err)
	require.Equal(t, 4, rep.Groups)
	require.Len(t, rep.SortNotes, 1)
	require.Contains(t, rep.SortNotes[0], "other writers")
	require.Equal(t, rows, tabletest.Rows(t, f.load()))
}

func TestSortLimits_FrequentDeletesKeepTasksSmall(t *testing.T) {
	f := newFixture(t, fixtureOptions{})
	f.createWithPositionDeletes() // Two data files and three commits that delete rows.

	for idle, want := range map[time.Duration]int{0: 2, 2 * frequentDeleteWindow: 1} {
		o := sortAllOptions(1 << 30)
		o.Plan.Now = time.Now().Add(idle)
		tasks, err := f.maintainer.Tasks(t.Context(), f.load(), o)
		require.NoError(t, err)
		require.Len(t, tasks, want)
	}

	upsert := table.Snapshot{Summary: &table.Summary{Operation: table.OpOverwrite, Properties: iceberg.Properties{"added-equality-deletes": "1"}}}
	require.False(t, hasFrequentDeletes(slices.Repeat([]table.Snapshot{upsert}, frequentDeleteCommits), time.UnixMilli(0)))
}
