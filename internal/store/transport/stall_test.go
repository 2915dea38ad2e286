package transport

import (
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"compactor/internal/store"
)

func TestWatchdog_CancelsOnlyWithoutProgress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		req, w := new(stallPolicy).watch(t.Context(), &http.Request{Body: io.NopCloser(strings.NewReader(strings.Repeat("x", 5<<10)))}, 2*time.Second)
		for range 5 {
			_, err := req.Body.Read(make([]byte, 1<<10))
			require.NoError(t, err)
			<-time.After(time.Second) // The time is virtual.
		}
		require.NoError(t, req.Context().Err())

		<-req.Context().Done()
		require.True(t, w.stop())
	})
}

func TestWatchdog_NegligibleProgressIsStall(t *testing.T) {
	for bytesPerSecond, stalls := range map[int]bool{1: true, 100: true, 600: false} {
		synctest.Test(t, func(t *testing.T) {
			req, w := new(stallPolicy).watch(t.Context(), &http.Request{Body: io.NopCloser(strings.NewReader(strings.Repeat("x", 1<<20)))}, time.Minute)
			w.extend()
			for range 300 {
				_, err := req.Body.Read(make([]byte, bytesPerSecond))
				require.NoError(t, err)
				<-time.After(time.Second) // The time is virtual.
			}
			require.Equal(t, stalls, w.stop(), "%d bytes per second", bytesPerSecond)
		})
	}
}

func TestWatchdog_CopyWaitsForAllBytesInFlight(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const timeout = 10 * time.Second
		var p stallPolicy
		start := func(copySize int64) *watchdog {
			_, w := p.watch(WithCopySize(t.Context(), copySize), &http.Request{}, timeout)
			w.extend()
			return w
		}
		started := time.Now()
		requireStall := func(w *watchdog, after time.Duration) {
			<-w.ctx.Done()
			require.True(t, w.stop())
			require.Equal(t, after, time.Since(started)) // The time is virtual.
		}

		first, others, upload := start(512<<20), start(63*512<<20), start(0)
		requireStall(upload, timeout)
		first.extend() // Amazon S3 sends the response's header early.
		requireStall(first, timeout+64*128*time.Second)
		others.stop()

		started = time.Now()
		requireStall(start(4<<20), timeout+time.Second)
	})
}

func TestStallPolicy_Timeout(t *testing.T) {
	download := &http.Request{Method: http.MethodGet, Header: http.Header{"Range": {"bytes=0-1"}}}
	first := &retryHistory{attempts: 1}
	p := newStallPolicy(store.Options{}.WithDefaults())

	require.Equal(t, 2*time.Second, p.timeout(download, first))
	require.Equal(t, 8*time.Second, p.timeout(download, &retryHistory{attempts: 2, stalled: 1}))
	require.Equal(t, time.Minute, p.timeout(download, &retryHistory{attempts: p.maxAttempts}))
	require.Equal(t, 10*time.Second, p.timeout(httptest.NewRequest(http.MethodPost, "/key?uploads", nil), first))
	require.Equal(t, time.Minute, p.timeout(httptest.NewRequest(http.MethodPost, "/key?uploadId=1", nil), first))
	require.Equal(t, 4*time.Second, p.timeout(&http.Request{Method: http.MethodPut, ContentLength: 1 << 20}, first))

	upload := &http.Request{Method: http.MethodPut}
	p.observe(upload, 7*time.Second)
	require.Equal(t, 7*time.Second, p.timeout(upload, first), "a slow uplink")

	p.observe(download, 5*time.Second)
	require.Equal(t, 5*time.Second, p.timeout(download, first), "a slow object store")

	p = newStallPolicy(store.Options{BytesPerSecond: store.MinBytesPerSecond}.WithDefaults())
	require.Equal(t, 10*time.Second, p.timeout(download, first), "waiting for bandwidth is not a stall")
}
