package planner

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

const (
	day       = 24 * time.Hour
	layerRows = 10 * replayTarget / rowBytes
)

func TestQuietPartition_LosesEqualityDeletes(t *testing.T) {
	r := newReplay(t, false)
	r.addLayer(10)
	r.commit(time.Hour)
	r.addEquality("0", layerRows/50)
	require.Zero(t, r.run(), "more deletes may follow")

	r.commit(day)
	require.Equal(t, 10, r.run())
	require.Len(t, r.entries, 10)
	r.commit(60 * day)
	require.Zero(t, r.run())
}

func TestQuietPartition_WeeklyUpsertsCauseFewRewrites(t *testing.T) {
	for percent, want := range map[float64]int{0.001: 0, 0.11: 1, 1.1: 3} {
		r := newReplay(t, false)
		r.options.MinInputFiles = 100 // The replay does not record when delete files were merged.
		r.addLayer(10)
		for range 12 {
			r.commit(0)
			r.addEquality("0", int64(percent*layerRows/100))
			for range 7 {
				r.commit(day)
				r.run()
			}
		}
		require.InDelta(t, want, float64(r.rewritten)/(10*replayTarget), 0.01, "%g%% per week", percent)
	}
}

func TestQuietPartition_DailyUpsertsCauseFewRewrites(t *testing.T) {
	r := newReplay(t, false)
	r.options.MinInputFiles = 100
	r.addLayer(10)
	for range 6 {
		r.commit(0)
		r.addEquality("0", 6*layerRows/100)
		r.commit(day + time.Minute)
		r.run()
	}
	require.InDelta(t, 2, float64(r.rewritten)/(10*replayTarget), 0.01)
}

func TestQuietPartition_LosesDeletedRows(t *testing.T) {
	r := newReplay(t, false)
	r.addLayer(2)
	r.commit(time.Hour)
	r.addPositions("0", r.entries[0].Path(), r.entries[0].File.Count()/5)
	r.addPositions("0", r.entries[1].Path(), r.entries[1].File.Count()/50)
	require.Zero(t, r.run())

	r.commit(day)
	require.Equal(t, 1, r.run())
}
