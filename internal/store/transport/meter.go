package transport

import (
	"net"
	"sync/atomic"

	"compactor/internal/store"
)

// meter counts the traffic of a Pool.
type meter struct{ requests, downloaded, uploaded atomic.Int64 }

// Traffic returns the traffic of all of p's clients so far.
func (p *Pool) Traffic() store.Traffic {
	return store.Traffic{Requests: p.meter.requests.Load(), Downloaded: p.meter.downloaded.Load(), Uploaded: p.meter.uploaded.Load()}
}

// meteredConn counts the bytes that it receives.
type meteredConn struct {
	net.Conn
	meter *meter
}

func (c meteredConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	c.meter.downloaded.Add(int64(n))
	return n, err //nolint:wrapcheck // A wrapper passes errors through.
}
