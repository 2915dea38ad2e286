package testenv

import (
	"errors"
	"io"
	"net"
	"regexp"
	"sync"
	"testing"
	"time"
)

// TCPProxy forwards TCP connections to one server, and can stall, reset or refuse them.
type TCPProxy struct {
	// Addr is host:port for clients.
	Addr string

	target   string
	listener net.Listener
	wg       sync.WaitGroup

	mu      sync.Mutex
	resumed chan struct{} // Closed while bytes flow; open while they are held back.
	refuse  bool
	closed  bool
	conns   map[net.Conn]struct{}
	stallAt *regexp.Regexp // nil unless StallAt is pending
	stalled chan struct{}  // Closed when stallAt has matched.
}

// NewTCPProxy listens on a free loopback port and forwards to the target (host:port) until the test ends.
func NewTCPProxy(tb testing.TB, target string) *TCPProxy {
	tb.Helper()
	listener, err := net.Listen("tcp", loopback(0))
	if err != nil {
		tb.Fatalf("listen for proxy: %v", err)
	}

	p := &TCPProxy{
		Addr: listener.Addr().String(), target: target, listener: listener,
		resumed: make(chan struct{}), conns: map[net.Conn]struct{}{},
	}
	close(p.resumed)
	p.wg.Go(p.accept)
	tb.Cleanup(p.close)
	return p
}

// Stall pauses traffic in both directions. Connections stay open, and new ones are still accepted.
func (p *TCPProxy) Stall() {
	p.mu.Lock()
	defer p.mu.Unlock()
	select {
	case <-p.resumed:
		p.resumed = make(chan struct{})
	default: // Stalled already.
	}
}

// StallAt stalls the proxy just before it forwards data that matches pattern, and then closes the
// returned channel. A match cannot span reads, but PostgreSQL clients send short statements in one
// write.
func (p *TCPProxy) StallAt(pattern *regexp.Regexp) <-chan struct{} {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.stallAt, p.stalled = pattern, make(chan struct{})
	return p.stalled
}

// CutAt calls Cut once, instead of forwarding data that matches pattern. See StallAt.
func (p *TCPProxy) CutAt(tb testing.TB, pattern *regexp.Regexp) {
	tb.Helper()
	stalled, testEnded := p.StallAt(pattern), tb.Context().Done()
	p.wg.Go(func() {
		select {
		case <-stalled:
			p.Cut()
			p.Resume()
		case <-testEnded:
		}
	})
}

// stallIfMatch stalls the proxy if data matches the pattern passed to StallAt.
func (p *TCPProxy) stallIfMatch(data []byte) {
	p.mu.Lock()
	found := p.stallAt != nil && p.stallAt.Match(data)
	if found {
		p.stallAt = nil
	}
	p.mu.Unlock()

	if found {
		p.Stall()
		close(p.stalled)
	}
}

// Resume undoes Stall and Refuse. Buffered data is delivered first.
func (p *TCPProxy) Resume() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.refuse = false
	select {
	case <-p.resumed:
	default:
		close(p.resumed)
	}
}

// Cut resets every open connection on both sides; bytes held back are lost. New connections are still accepted.
func (p *TCPProxy) Cut() {
	p.mu.Lock()
	defer p.mu.Unlock()
	for conn := range p.conns {
		reset(conn)
	}
}

// Refuse resets every open connection, and every new one until Resume.
func (p *TCPProxy) Refuse() {
	p.mu.Lock()
	p.refuse = true
	p.mu.Unlock()
	p.Cut()
}

func (p *TCPProxy) accept() {
	for {
		client, err := p.listener.Accept()
		if err != nil {
			return
		}
		p.wg.Go(func() { p.serve(client) })
	}
}

// serve relays data between a client and the server until the connection closes.
func (p *TCPProxy) serve(client net.Conn) {
	if !p.add(client) {
		return
	}
	defer p.remove(client)

	server, err := net.DialTimeout("tcp", p.target, 10*time.Second)
	if err != nil || !p.add(server) {
		return
	}
	defer p.remove(server)

	var pumps sync.WaitGroup
	pumps.Go(func() { p.pump(server, client) })
	pumps.Go(func() { p.pump(client, server) })
	pumps.Wait()
}

// pump copies data in one direction and propagates EOF and resets.
func (p *TCPProxy) pump(to, from net.Conn) {
	buffer := make([]byte, 32<<10)
	for {
		n, err := from.Read(buffer)
		if n > 0 {
			p.stallIfMatch(buffer[:n])
			if !p.waitWhileStalled(to) {
				return
			}
			if _, err := to.Write(buffer[:n]); err != nil {
				reset(from)
				return
			}
		}
		if errors.Is(err, io.EOF) {
			_ = to.(*net.TCPConn).CloseWrite() // A response may still arrive in the other direction.
			return
		}
		if err != nil {
			reset(to)
			return
		}
	}
}

// waitWhileStalled blocks while the proxy is stalled, and reports whether conn is still open.
func (p *TCPProxy) waitWhileStalled(conn net.Conn) bool {
	p.mu.Lock()
	resumed := p.resumed
	p.mu.Unlock()
	<-resumed

	p.mu.Lock()
	defer p.mu.Unlock()
	_, open := p.conns[conn]
	return open && !p.closed
}

// add registers a connection, or resets it when connections are refused.
func (p *TCPProxy) add(conn net.Conn) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.refuse || p.closed {
		reset(conn)
		return false
	}
	p.conns[conn] = struct{}{}
	return true
}

func (p *TCPProxy) remove(conn net.Conn) {
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.conns, conn)
	_ = conn.Close() // It may be closed already.
}

func (p *TCPProxy) close() {
	p.mu.Lock()
	p.closed = true
	p.mu.Unlock()
	_ = p.listener.Close() // Unblocks accept.
	p.Cut()
	p.Resume()
	p.wg.Wait()
}

// reset closes a connection with a TCP RST instead of a FIN.
func reset(conn net.Conn) {
	if tcp, ok := conn.(*net.TCPConn); ok {
		_ = tcp.SetLinger(0) // It may be closed already.
	}
	_ = conn.Close()
}
