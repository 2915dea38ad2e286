package claim_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"compactor/internal/testing/testenv"
)

// Six writers on three nodes contend for one table, and an occasional commit is slow.
func TestBakery_NoConflictsUnderLoad(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	majors := []int{18}
	if testenv.FullSweeps {
		majors = append(majors, 15)
	}
	for _, major := range majors {
		t.Run(fmt.Sprintf("PostgreSQL %d", major), func(t *testing.T) {
			t.Parallel()
			var dsns []string
			for _, db := range bakeryMesh(t, 3, major) {
				dsns = append(dsns, db.DSN)
			}

			writers, h := newWriters(t, dsns, 2, 20*time.Second)
			for _, w := range writers {
				w.delays.Latency, w.delays.SlowEvery = 300*time.Millisecond, 50
			}
			started := time.Now()
			require.NoError(t, runWriters(t.Context(), 334, writers))

			t.Logf("%d commits, %.0f per second", h.commitCount(), float64(h.commitCount())/time.Since(started).Seconds())
			require.Zero(t, h.requireSerialized(t))
			require.GreaterOrEqual(t, h.commitCount(), 2000)
		})
	}
}
