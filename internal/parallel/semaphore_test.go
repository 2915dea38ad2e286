package parallel_test

import (
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"compactor/internal/parallel"
)

func TestSemaphore_GrowAdmitsAWaiter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := parallel.NewSemaphore(2)
		require.NoError(t, s.Acquire(t.Context(), 2))
		acquired := make(chan error, 1)
		go func() { acquired <- s.Acquire(t.Context(), 2) }()

		s.Grow(1)
		synctest.Wait()
		require.Empty(t, acquired)

		s.Grow(1)
		require.NoError(t, <-acquired)
		require.EqualValues(t, 4, s.Size())
	})
}
