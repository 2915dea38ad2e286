package claim

import (
	"context"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
)

// sessionPool briefly keeps idle sessions, because connecting costs more than using them. Pooled
// sessions hold no lock or claim. It is safe for concurrent use.
type sessionPool struct {
	server *pgServer
	// maxIdle is how long an unused session is kept at least. It is closed within twice that time.
	maxIdle time.Duration

	mu     sync.Mutex
	idle   []idleSession // oldest first
	timer  *time.Timer   // calls expire; nil if no call is scheduled
	closed bool
}

// idleSession is a pooled connection, with the time at which it was returned to the pool.
type idleSession struct {
	conn  *pgx.Conn
	since time.Time
}

// get removes and returns the most recently used session, or nil if the pool is empty.
func (p *sessionPool) get() *pgx.Conn {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.idle) == 0 {
		return nil
	}
	last := len(p.idle) - 1
	conn := p.idle[last].conn
	p.idle = p.idle[:last]
	return conn
}

// put returns a session to the pool, or closes it if it cannot be reused.
func (p *sessionPool) put(ctx context.Context, conn *pgx.Conn) {
	p.mu.Lock()
	reusable := !p.closed && !conn.IsClosed() && conn.PgConn().TxStatus() == 'I'
	if !reusable {
		p.mu.Unlock()
		p.server.close(ctx, conn)
		return
	}
	defer p.mu.Unlock()
	p.idle = append(p.idle, idleSession{conn, p.server.cfg.Now()})
	if p.timer == nil {
		p.timer = time.AfterFunc(p.maxIdle, p.expire)
	}
}

// expire closes the sessions that have been idle for maxIdle.
func (p *sessionPool) expire() {
	p.mu.Lock()
	now := p.server.cfg.Now()
	var old []idleSession
	for len(p.idle) > 0 && now.Sub(p.idle[0].since) >= p.maxIdle {
		old = append(old, p.idle[0])
		p.idle = p.idle[1:]
	}
	p.timer = nil
	if len(p.idle) > 0 {
		p.timer = time.AfterFunc(p.maxIdle, p.expire)
	}
	p.mu.Unlock()

	for _, s := range old {
		p.server.close(context.Background(), s.conn)
	}
}

// close closes all pooled sessions, and makes put close any that are returned later.
func (p *sessionPool) close() {
	p.mu.Lock()
	idle := p.idle
	p.idle = nil
	p.closed = true
	if p.timer != nil {
		p.timer.Stop()
	}
	p.mu.Unlock()

	for _, s := range idle {
		p.server.close(context.Background(), s.conn)
	}
}
