package remote

import (
	"context"
	"io"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"
	"golang.org/x/sync/semaphore"

	"compactor/internal/store"
)

// overloadedStore fails every copy, and records how many others could have been sent concurrently.
type overloadedStore struct {
	Client
	Upload
	slots *semaphore.Weighted
	free  []int64
}

func (*overloadedStore) IsRetryable(error) bool { return true }

func (s *overloadedStore) CopyPart(context.Context, int32, Range) error {
	var free int64
	for s.slots.TryAcquire(1) {
		free++
	}
	s.slots.Release(free)
	s.free = append(s.free, free)
	return io.ErrClosedPipe
}

func TestCopy_RetriesReduceConcurrency(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &overloadedStore{}
		w := &draft{ctx: t.Context(), backend: New(s, store.Options{}.WithDefaults()), upload: s}
		s.slots = w.backend.copies.slots

		require.ErrorIs(t, w.requestCopy(1, Range{}), io.ErrClosedPipe)
		require.Equal(t, []int64{7, 6, 4, 0, 0, 0}, s.free)
	})
}
