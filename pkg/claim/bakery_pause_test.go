package claim_test

import (
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"compactor/internal/testing/testenv"
	"compactor/pkg/claim"
)

// The process is paused for a whole window at each clock read of Acquire in turn. Acquire must
// discard its progress and request the claim again.
func TestBakery_PauseDuringAcquire(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	const window = 20 * time.Second
	dbs := bakeryMesh(t, 3, 18)
	for pauseAt := int64(1); ; pauseAt++ {
		var reads, offset atomic.Int64
		clock := func() time.Time {
			if reads.Add(1) == pauseAt {
				offset.Store(int64(window))
			}
			return time.Now().Add(time.Duration(offset.Load()))
		}

		c := open(t, claim.Config{Mode: claim.ModeBakery, DSN: dbs[0].DSN, Window: window, Now: clock})
		reads.Store(0)
		held, err := c.Acquire(t.Context(), faultKey("paused"), claim.AcquireOptions{})
		require.NoError(t, err, "pause at clock read %d", pauseAt)

		paused := offset.Load() > 0
		_, err = held.Verify(t.Context())
		if err != nil { // The pause came after the grant.
			require.ErrorIs(t, err, claim.ErrLost, "pause at clock read %d", pauseAt)
		}
		require.NoError(t, held.Release(t.Context()))
		require.NoError(t, c.Close())

		if !paused {
			require.Greater(t, pauseAt, int64(10), "expected more clock reads during Acquire")
			return
		}
	}
}
