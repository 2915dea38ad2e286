package planner

import (
	"strconv"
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
		"cheap scan":       {targets: 37, files: 1, keys: 1, isDue: true},
		"large table":      {targets: 40, files: 10, keys: 1000, age: 18 * time.Hour},
		"enough keys":      {targets: 40, files: 10, keys: 22_000, isDue: true},
		"enough files":     {targets: 40, files: 2200, keys: 1, isDue: true},
		"the next morning": {targets: 40, files: 1, keys: 1, age: 20 * time.Hour, isDue: true},
		"on request":       {targets: 40, files: 1, keys: 1, eager: true, isDue: true},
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

func TestNewConversion_BoundsUnjustifiedScans(t *testing.T) {
	targets := []float64{2000, 10, 10, 10, 10} // by partition: about 10 billion rows, and 50 million each
	for name, c := range map[string]struct {
		keys map[int]int64 // by partition
		want int           // converted files
	}{
		"one partition":           {map[int]int64{1: 1}, 1},
		"three partitions":        {map[int]int64{1: 1, 2: 1, 3: 1}, 3},
		"too many partitions":     {map[int]int64{1: 1, 2: 1, 3: 1, 4: 1}, 0},
		"one scan is justified":   {map[int]int64{1: 1, 2: 1, 3: 1, 4: 60_000}, 4},
		"a large partition waits": {map[int]int64{0: 1, 1: 1, 2: 1}, 2},
	} {
		r := newReplay(t, false)
		r.commit(0)
		for part, size := range targets {
			r.ingest(part, 10, size)
		}
		r.commit(time.Minute)
		for part, keys := range c.keys {
			r.addEquality(strconv.Itoa(part), keys)
		}

		r.options.ConvertDeletes = false
		require.Zero(t, r.convert(), name)
		r.options.ConvertDeletes = true
		require.Equal(t, c.want, r.convert(), name)
		require.Zero(t, r.convert(), "%s: the next round", name)
	}
}
