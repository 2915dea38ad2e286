package transport

import (
	"context"
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"
)

func mustAcquire(t *testing.T, l *inFlightLimit, slots int) func(int) {
	t.Helper()
	release, err := l.acquire(t.Context(), dataLane, slots)
	require.NoError(t, err)
	return release
}

func TestInFlightLimit_FollowsThrottling(t *testing.T) {
	l := newInFlightLimit(64)
	var releases []func(int)
	for range 64 {
		releases = append(releases, mustAcquire(t, l, 1))
	}
	for _, release := range releases[20:] {
		release(http.StatusServiceUnavailable)
	}
	for _, release := range releases[:20] {
		release(http.StatusOK)
	}
	require.Equal(t, 20, l.limit)

	release := mustAcquire(t, l, 64)
	require.Equal(t, 20, l.used, "a retry takes at most all slots")
	release(http.StatusTooManyRequests)
	for range 3 {
		mustAcquire(t, l, 1)(http.StatusTooManyRequests)
	}
	require.Equal(t, minThrottledLimit, l.limit)

	for range 600 {
		mustAcquire(t, l, 1)(http.StatusOK)
	}
	require.Equal(t, 64, l.limit)
}

func TestInFlightLimit_StaysBelowALoweredCeiling(t *testing.T) {
	l := newInFlightLimit(64)
	l.lowerCeiling(32)
	l.lowerCeiling(48)
	for range 600 {
		mustAcquire(t, l, 1)(http.StatusOK)
	}
	require.Equal(t, 32, l.limit)
}

func TestInFlightLimit_IgnoresOccasionalThrottling(t *testing.T) {
	l := newInFlightLimit(64)
	for range 100 {
		mustAcquire(t, l, 1)(http.StatusServiceUnavailable)
		for range 9 {
			mustAcquire(t, l, 1)(http.StatusOK)
		}
	}
	require.Equal(t, 64, l.limit)
}

func TestInFlightLimit_LanesTakeTurns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newInFlightLimit(1)
		releaseFirst := mustAcquire(t, l, 1)

		var order []string
		enqueue := func(ctx context.Context, method, path string) {
			go func() {
				if release, err := l.acquire(ctx, laneOf(httptest.NewRequest(method, path, nil)), 1); err == nil {
					order = append(order, path)
					release(http.StatusOK)
				}
			}()
			synctest.Wait()
		}
		canceled, cancel := context.WithCancel(t.Context())
		enqueue(canceled, http.MethodGet, "/canceled.parquet")
		enqueue(t.Context(), http.MethodGet, "/in.parquet")
		enqueue(t.Context(), http.MethodPut, "/out.parquet")
		enqueue(t.Context(), http.MethodPut, "/manifest.avro")
		enqueue(t.Context(), http.MethodDelete, "/failed.parquet")
		cancel()
		synctest.Wait()
		require.Empty(t, order)

		releaseFirst(http.StatusOK)
		synctest.Wait()
		require.Equal(t, []string{"/manifest.avro", "/in.parquet", "/failed.parquet", "/out.parquet"}, order)
		require.Zero(t, l.used)
	})
}
