package engine

import (
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestResourceShare_TakesOverFromFinishedGroups(t *testing.T) {
	setCPUs(t, 16)
	_, tbl, planned := tenFileTable(t)
	for _, isSorted := range []bool{false, true} {
		r := New(Options{Memory: 3 << 30, Parallel: 16})
		r.unfinished = &atomic.Int64{}
		r.unfinished.Store(100)
		base, release, err := r.reserveGroupMemory(t.Context(), tbl, planned.Groups[0], isSorted, 0)
		require.NoError(t, err)
		share := r.newResourceShare(base)
		assert.EqualValues(t, 2, share.workers.Size())

		others := r.opts.Memory / 16 * 15
		require.True(t, r.memory.TryAcquire(others), "the group leaves the others their shares")
		r.unfinished.Store(1)
		share.grow()
		assert.EqualValues(t, 2, share.workers.Size(), "their memory is still in use")

		r.memory.Release(others)
		share.grow()
		assert.GreaterOrEqual(t, share.workers.Size(), int64(12))
		assert.Greater(t, share.outputBytes(), int64(16*scanRowGroupBytes))
		assert.Greater(t, share.inputs.Size(), int64(16*scanRowGroupBytes))

		share.release()
		release()
		assert.True(t, r.memory.TryAcquire(r.opts.Memory))
	}
}
