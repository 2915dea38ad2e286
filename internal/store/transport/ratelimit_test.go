package transport

import (
	"bytes"
	"io"
	"net"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"compactor/internal/store"
)

// All connections share one bandwidth limit for both directions, and their data is unchanged.
func TestBandwidth_SharedByConnections(t *testing.T) {
	t.Parallel()
	const perSecond, conns, bytesPerConn = 8 << 20, 4, 1<<20 + 17
	b := newBandwidthLimiter(perSecond)
	sent := bytes.Repeat([]byte("0123456789abcdefg"), bytesPerConn/17+1)[:bytesPerConn]

	start := time.Now()
	var group errgroup.Group
	for range conns {
		client, server := net.Pipe()
		throttled := throttle(client, b)
		group.Go(func() error { // The peer echoes the data.
			got := make([]byte, bytesPerConn)
			if _, err := io.ReadFull(server, got); err != nil {
				return err
			}
			_, err := server.Write(got)
			return err
		})
		group.Go(func() error {
			n, err := throttled.Write(sent)
			if err != nil {
				return err
			}
			got, err := io.ReadAll(io.LimitReader(throttled, bytesPerConn))
			require.Equal(t, bytesPerConn, n)
			require.True(t, bytes.Equal(sent, got))
			return err
		})
	}
	require.NoError(t, group.Wait())

	now := time.Now()
	consumed := float64(b.Burst()) + now.Sub(start).Seconds()*perSecond - b.TokensAt(now)
	// The factor allows for the limiter crediting an interval twice when callers arrive out of
	// timestamp order. With a bucket per connection, this bucket would have supplied few or no tokens.
	require.Greater(t, 1.5*consumed, float64(2*conns*bytesPerConn), "all bytes are charged to the shared bucket")
}

// Closing a connection unblocks a write that is waiting for the limiter.
func TestBandwidth_CloseUnblocksWrite(t *testing.T) {
	t.Parallel()
	client, server := net.Pipe()
	b := newBandwidthLimiter(store.MinBytesPerSecond)
	for b.ReserveN(time.Now(), throttleChunkSize).Delay() < time.Hour { // Exhaust the limiter for an hour.
	}

	throttled := throttle(client, b)
	done := make(chan error, 1)
	go func() {
		_, err := throttled.Write([]byte("x"))
		done <- err
	}()
	require.NoError(t, throttled.Close())

	require.NoError(t, throttled.(*throttledConn).Conn.Close(), "second Close")
	select {
	case err := <-done:
		require.ErrorIs(t, err, net.ErrClosed)
	case <-time.After(time.Minute):
		t.Fatal("Write is still blocked after Close")
	}
	require.NoError(t, server.Close())

	require.Same(t, server, throttle(server, nil), "without a limit the connection is not wrapped")
}
