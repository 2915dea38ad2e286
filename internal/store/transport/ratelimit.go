package transport

import (
	"context"
	"net"

	"golang.org/x/time/rate"
)

// newRequestLimiter returns a request rate limiter, which is unlimited unless perSecond is positive.
func newRequestLimiter(perSecond int) *rate.Limiter {
	if perSecond <= 0 {
		return rate.NewLimiter(rate.Inf, 0)
	}
	return rate.NewLimiter(rate.Limit(perSecond), perSecond)
}

// throttleChunkSize is the most that a throttled connection transfers at a time, in bytes. Small
// chunks prevent a large transfer from starving the other connections.
const throttleChunkSize = 64 << 10

// newBandwidthLimiter returns a limiter for the combined traffic of all connections in both
// directions, or nil if there is no limit.
func newBandwidthLimiter(bytesPerSecond int64) *rate.Limiter {
	if bytesPerSecond <= 0 {
		return nil
	}
	return rate.NewLimiter(rate.Limit(bytesPerSecond), int(bytesPerSecond/4))
}

// throttle applies a bandwidth limit to conn. A nil limiter leaves conn unchanged.
func throttle(conn net.Conn, bandwidth *rate.Limiter) net.Conn {
	if bandwidth == nil {
		return conn
	}
	c := &throttledConn{Conn: conn, bandwidth: bandwidth}
	c.ctx, c.cancel = context.WithCancel(context.Background())
	return c
}

// throttledConn shares a bandwidth limit with other connections. The underlying stallConn resets its
// deadlines after each wait. During an upload, however, the pending read of the response keeps the
// deadline of the previous chunk, which is the reason for MinBytesPerSecond.
type throttledConn struct {
	net.Conn
	bandwidth *rate.Limiter
	ctx       context.Context // canceled by Close
	cancel    context.CancelFunc
}

// Read waits for bandwidth after reading, when the number of bytes is known.
func (c *throttledConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p[:min(len(p), throttleChunkSize)])
	if c.bandwidth.WaitN(c.ctx, n) != nil && err == nil {
		err = net.ErrClosed
	}
	return n, err
}

func (c *throttledConn) Write(p []byte) (int, error) {
	written := 0
	for {
		next := p[written:min(len(p), written+throttleChunkSize)]
		if c.bandwidth.WaitN(c.ctx, len(next)) != nil {
			return written, net.ErrClosed
		}
		n, err := c.Conn.Write(next)
		written += n
		if err != nil || written == len(p) {
			return written, err //nolint:wrapcheck // A wrapper passes errors through.
		}
	}
}

// Close also interrupts any wait for bandwidth. It may be called more than once.
func (c *throttledConn) Close() error {
	c.cancel()
	return c.Conn.Close() //nolint:wrapcheck // A wrapper passes errors through.
}
