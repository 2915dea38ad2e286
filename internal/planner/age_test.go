package planner

import (
	"testing"
	"time"

	"github.com/apache/iceberg-go"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

const (
	day  = 24 * time.Hour
	week = 7 * day
	year = 365 * day
)

func TestAge_LowersTheDeleteThreshold(t *testing.T) {
	for name, c := range map[string]struct {
		deleted, threshold float64
		age                time.Duration
		isRewritten        bool
	}{
		"5% in a month-old file":     {deleted: 0.05, age: 30 * day},
		"5% just before 20 weeks":    {deleted: 0.05, age: 20*week - day},
		"5% after 20 weeks":          {deleted: 0.05, age: 20*week + day, isRewritten: true},
		"25% after a month":          {deleted: 0.25, age: 30 * day, isRewritten: true},
		"2% after a year":            {deleted: 0.0201, age: year, isRewritten: true},
		"1% in a ten-year-old file":  {deleted: 0.01, age: 10 * year},
		"a threshold above 30%":      {deleted: 0.25, age: 10 * year, threshold: 0.31},
		"a threshold of exactly 30%": {deleted: 0.05, age: year, threshold: 0.3, isRewritten: true},
	} {
		for _, scope := range []string{"file", "partition"} {
			t.Run(name+"/"+scope, func(t *testing.T) {
				r := newReplay(t, false)
				r.options.DeleteRatioThreshold = c.threshold
				r.addLayer(1)
				r.commit(c.age) // The deletes are new, so the partition is not quiet.
				path := map[string]string{"file": r.entries[0].Path()}[scope]
				r.addPositions("0", path, int64(c.deleted*float64(r.entries[0].File.Count())))

				_, p := r.plan()
				if !c.isRewritten {
					require.Empty(t, p.Groups)
					require.Empty(t, p.Notes)
					return
				}
				require.Len(t, p.Groups, 1)
				require.Equal(t, "too many deletes for the file's age in 1 of 1 file", p.Groups[0].Reason)
				require.Equal(t, []string{agedDeletesNote}, p.Notes)
				require.Equal(t, 1, r.run())
				require.Zero(t, r.run())
			})
		}
	}
}

func TestAge_OfAPartitionIsWeightedByRows(t *testing.T) {
	for name, c := range map[string]struct{ oldFiles, newFiles, want int }{
		"mostly old rows": {oldFiles: 3, newFiles: 1, want: 5},
		"mostly new rows": {oldFiles: 1, newFiles: 3, want: 0},
	} {
		r := newReplay(t, false)
		r.addLayer(c.oldFiles)
		r.ingest(0, 1, 0.001) // An old file counts for little if it is tiny.
		r.commit(year)
		r.addLayer(c.newFiles)
		r.commit(0)
		r.addPositions("0", "", 4*replayTarget/rowBytes*5/100)
		require.Equal(t, c.want, r.run(), name)
	}
}

func TestAge_LimitedRunsFinishAPartition(t *testing.T) {
	r := newReplay(t, false)
	r.options.MaxFiles = 4
	r.addLayer(10)
	r.commit(200 * day)
	r.addPositions("0", "", 10*replayTarget/rowBytes*5/100)

	// The young outputs of one run must not hide the old files from the next.
	for _, want := range []int{4, 4, 2, 0} {
		r.commit(time.Hour)
		require.Equal(t, want, r.run())
	}
}

func TestAge_ReasonPredictsTheRewrite(t *testing.T) {
	r := newReplay(t, false)
	r.addLayer(1)
	r.commit(time.Hour)
	r.addPositions("0", r.entries[0].Path(), r.entries[0].File.Count()/20)
	_, p := r.plan()
	require.Contains(t, p.Reason, ", or in 140 days")

	r.commit(100 * 24 * time.Hour)
	_, p = r.plan()
	require.Contains(t, p.Reason, ", or in 40 days")
}

// The replay covers two years of a table of 20 full-size files, with a run after each night.
func TestReplay_SlowDeletes(t *testing.T) {
	for name, c := range map[string]struct {
		ratio    float64 // of the rows that one MERGE updates
		everyDay int
		// The limits on the rewrites per row and year, and on the mean ratio of deleted rows.
		rewrites, deleted float64
	}{
		"nightly MERGE of 0.05%": {ratio: 0.0005, everyDay: 1, rewrites: 4.4, deleted: 0.04},
		"nightly MERGE of 0.5%":  {ratio: 0.005, everyDay: 1, rewrites: 15.1, deleted: 0.1},
		"5% updated once":        {ratio: 0.05, everyDay: 1000, rewrites: 0.6, deleted: 0.02},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			const files, years = 20, 2
			r := newReplay(t, false)
			r.addLayer(files)

			var deleted float64
			for night := range years * 365 {
				r.commit(day)
				if night%c.everyDay == 0 {
					r.updateLiveRows(c.ratio)
				}
				r.run()

				var all ReadCost
				for _, e := range r.entries {
					all.Add(e.File)
				}
				deleted += Ratio(all.DeletedRows, all.Rows) / (years * 365)
			}

			rewrites := float64(r.rewritten) / (files * replayTarget) / years
			t.Logf("%.1f rewrites per row and year; on average, %.1f%% of the rows are deleted", rewrites, 100*deleted)
			assert.LessOrEqual(t, rewrites, c.rewrites)
			assert.LessOrEqual(t, deleted, c.deleted)
			assert.Zero(t, r.run(), "a second run has no work")
		})
	}
}

// updateLiveRows deletes a ratio of each file's live rows by position, and adds as many rows in a new file.
func (r *replay) updateLiveRows(ratio float64) {
	deleted := map[string]int64{}
	for _, e := range r.entries {
		if e.File.ContentType() == iceberg.EntryContentPosDeletes {
			deleted[e.ReferencedFile(nil)] += e.File.Count()
		}
	}

	var updated int64
	for _, e := range r.data() {
		if rows := int64(ratio * float64(e.File.Count()-deleted[e.Path()])); rows > 0 {
			r.addPositions("0", e.Path(), rows)
			updated += rows
		}
	}
	r.ingest(0, 1, float64(updated*rowBytes)/replayTarget)
}
