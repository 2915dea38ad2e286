package planner

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestNewConversion_WaitsUntilTheScanIsJustified(t *testing.T) {
	for name, c := range map[string]struct {
		targets      float64 // of about 5 million rows each
		files, keys  int
		age          time.Duration
		eager, isDue bool
	}{
		"small table":      {targets: 0.8, files: 1, keys: 1, isDue: true},
		"large table":      {targets: 20, files: 10, keys: 1000, age: 18 * time.Hour},
		"enough keys":      {targets: 20, files: 10, keys: 11_000, isDue: true},
		"enough files":     {targets: 20, files: 1100, keys: 1, isDue: true},
		"the next morning": {targets: 20, files: 1, keys: 1, age: 20 * time.Hour, isDue: true},
		"on request":       {targets: 20, files: 1, keys: 1, eager: true, isDue: true},
	} {
		t.Run(name, func(t *testing.T) {
			r := newReplay(t, false)
			r.options.EagerDeletes = c.eager
			r.commit(0)
			r.ingest(0, 1, c.targets)
			r.commit(time.Minute)
			for range c.files {
				r.addEquality("0", int64(c.keys))
			}
			r.commit(c.age)
			require.Equal(t, c.files*boolToInt(c.isDue), r.convert())
		})
	}
}

func TestNewConversion_WeighsEachPartition(t *testing.T) {
	r := newReplay(t, false)
	r.commit(0)
	r.ingest(0, 100, 100)
	r.ingest(1, 1, 1)
	r.commit(time.Minute)
	waiting := r.addEquality("0", 10_000)
	r.addEquality("1", 10_000)

	require.Equal(t, 1, r.run())
	require.Contains(t, r.entries, waiting)
}
