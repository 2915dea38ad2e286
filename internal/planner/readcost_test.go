package planner

import (
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestQuietPartition_LosesDeletedRows(t *testing.T) {
	r := newReplay(t, false)
	r.addLayer(2)
	r.commit(time.Hour)
	r.addPositions("0", r.entries[0].Path(), r.entries[0].File.Count()/5)
	r.addPositions("0", r.entries[1].Path(), r.entries[1].File.Count()/50)
	require.Zero(t, r.run())

	r.commit(quietPeriod)
	r.options.DeleteRatioThreshold = 0.8
	require.Zero(t, r.run())
	r.options.DeleteRatioThreshold = 0
	require.Equal(t, 1, r.run())
}

func TestPlan_RewritesOnlyForAGain(t *testing.T) {
	for name, c := range map[string]struct {
		sizes           []float64 // in targets
		want, onRequest int       // rewritten files
	}{
		"two halves":               {[]float64{0.45, 0.45}, 0, 2},
		"many medium files":        {slices.Repeat([]float64{0.5}, 8), 0, 8},
		"two fifths":               {[]float64{0.2, 0.2}, 0, 2},
		"five fifths":              {slices.Repeat([]float64{0.2}, 5), 5, 5},
		"two tiny files":           {[]float64{0.01, 0.01}, 2, 2},
		"tiny files next to large": {[]float64{0.45, 0.45, 0.01, 0.01, 0.01, 0.01, 0.01}, 5, 7},
		"an oversized file":        {[]float64{3}, 0, 1},
	} {
		for requireGain, want := range map[bool]int{true: c.want, false: c.onRequest} {
			r := newReplay(t, false)
			r.options.RequireGain = requireGain
			r.commit(0)
			for _, size := range c.sizes {
				r.ingest(0, 1, size)
			}
			r.commit(quietPeriod)
			require.Equal(t, want, r.run(), name)
		}
	}
}
