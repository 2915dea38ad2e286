package claimtest

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
)

// SkipAfter is how long node 1 of the fake ColdFront mesh must be stalled (see [ColdFront.Stall]) before the writers on
// the simulated node 2 take claims without its consent. It is the default of coldfront.peer_alive_window_ms.
const SkipAfter = 10 * time.Second

// peerPollInterval is how often a waiting writer on node 2 checks whether its claim can be granted.
const peerPollInterval = 5 * time.Millisecond

// peer is the simulated node 2 of a fake ColdFront mesh. It sees the rows of node 1 at once. Its own changes reach node
// 1 in order, but not while node 1 is stalled. Except for do and close, its methods must be called through do, which
// holds the mutex.
type peer struct {
	mu   sync.Mutex
	conn *pgx.Conn // to node 1
	// claims holds the claims of the writers on the simulated node 2, by table and in ticket order.
	claims map[string][]*peerClaim

	stalledAt time.Time // when node 1 stopped applying changes; zero while it applies them
	unapplied pgx.Batch // changes of node 2 that have not reached node 1 yet
}

// peerClaim is the claim of a writer on node 2.
type peerClaim struct {
	ticket     int64
	hasEntered bool // the claim has been granted
}

// ClaimOnPeer inserts a claim on the table ref for a writer on the simulated node 2, and returns its ticket without
// waiting. That writer holds the table unless another claim is earlier. When the claim reaches node 1, any claim on the
// table that a dead session has left there is deleted.
func (c *ColdFront) ClaimOnPeer(tb testing.TB, ref string) int64 {
	tb.Helper()
	return c.claimOnPeer(tb, ref).ticket
}

// AcquireOnPeer waits until a new writer on node 2 holds the table, and returns the function that releases it. The
// writer waits for the earlier claims of both nodes. While node 1 is stalled, the writer ignores that node's claims,
// and instead waits until the stall has lasted SkipAfter.
func (c *ColdFront) AcquireOnPeer(tb testing.TB, ref string) (release func()) {
	tb.Helper()
	claim := c.claimOnPeer(tb, ref)
	for tick := time.Tick(peerPollInterval); ; <-tick {
		c.onPeer(tb, func() error { return c.peer.tryEnter(c.ctx, ref, claim) })
		if claim.hasEntered {
			return func() { c.onPeer(tb, func() error { return c.peer.release(c.ctx, ref, claim) }) }
		}
	}
}

// ReleaseOnPeer releases node 2's claims on the table and acknowledges the claims waiting for them.
func (c *ColdFront) ReleaseOnPeer(tb testing.TB, ref string) {
	tb.Helper()
	c.onPeer(tb, func() error { return c.peer.release(c.ctx, ref, slices.Clone(c.peer.claims[ref])...) })
}

// Stall stops node 1 from applying the changes of node 2, as a long CREATE INDEX on a replicated table does. Node 1
// keeps serving its sessions, but receives neither claims nor acks until resume is called.
func (c *ColdFront) Stall(tb testing.TB) (resume func()) {
	tb.Helper()
	p := c.peer
	c.onPeer(tb, func() error {
		p.stalledAt = time.Now()
		return nil
	})

	return func() {
		c.onPeer(tb, func() error {
			p.stalledAt = time.Time{}
			return p.replicate(c.ctx)
		})
	}
}

func (c *ColdFront) claimOnPeer(tb testing.TB, ref string) *peerClaim {
	tb.Helper()
	claim := &peerClaim{}
	c.onPeer(tb, func() error { return c.peer.claim(c.ctx, ref, claim) })
	return claim
}

// onPeer runs an action of node 2, and fails the test on error.
func (c *ColdFront) onPeer(tb testing.TB, action func() error) {
	tb.Helper()
	if err := c.peer.do(action); err != nil {
		tb.Fatalf("node 2: %v", err)
	}
}

// do runs action with exclusive access to the state of node 2.
func (p *peer) do(action func() error) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	return action()
}

func (p *peer) close() {
	p.mu.Lock()
	defer p.mu.Unlock()
	closeConn(p.conn)
}

// removeAbandonedSQL deletes node 1's claims on the table $1 if their writers are gone. That is the case if no session
// on node 1 holds the table's advisory lock.
const removeAbandonedSQL = `DELETE FROM coldfront.claims WHERE iceberg_table = $1 AND snowflake.get_node(ticket) = 1
   AND pg_try_advisory_xact_lock(hashtext('coldfront_iceberg:' || $1))`

// claim queues a writer of node 2 for the table ref. It draws a ticket, stores it in claim, and sends the claim row to
// node 1.
func (p *peer) claim(ctx context.Context, ref string, claim *peerClaim) error {
	if err := p.conn.QueryRow(ctx, "SELECT snowflake.mint(2)").Scan(&claim.ticket); err != nil {
		return fmt.Errorf("draw a ticket for %s: %w", ref, err)
	}
	p.claims[ref] = append(p.claims[ref], claim)

	p.unapplied.Queue(removeAbandonedSQL, ref)
	p.unapplied.Queue("INSERT INTO coldfront.claims VALUES ($1, $2)", ref, claim.ticket)
	return p.replicate(ctx)
}

// tryEnter checks once whether a claim of node 2 can be granted, and sets claim.hasEntered if so. The claim must be the
// first on node 2. If node 1 is stalled, the stall must have lasted SkipAfter. Otherwise node 1 must have no earlier
// claim.
func (p *peer) tryEnter(ctx context.Context, ref string, claim *peerClaim) error {
	if p.claims[ref][0] != claim {
		return nil
	}
	if p.isStalled() {
		claim.hasEntered = time.Since(p.stalledAt) >= SkipAfter
		return nil
	}

	if _, err := p.conn.Exec(ctx, removeAbandonedSQL, ref); err != nil {
		return fmt.Errorf("remove abandoned claims on %s: %w", ref, err)
	}
	const query = "SELECT NOT EXISTS (SELECT FROM coldfront.claims WHERE iceberg_table = $1 AND ticket < $2)"
	if err := p.conn.QueryRow(ctx, query, ref, claim.ticket).Scan(&claim.hasEntered); err != nil {
		return fmt.Errorf("look for earlier claims on %s: %w", ref, err)
	}
	return nil
}

// release deletes claims of node 2 on the table ref, and acknowledges the claims of node 1 that waited for them.
func (p *peer) release(ctx context.Context, ref string, claims ...*peerClaim) error {
	p.claims[ref] = slices.DeleteFunc(p.claims[ref], func(c *peerClaim) bool { return slices.Contains(claims, c) })
	for _, claim := range claims {
		p.unapplied.Queue("DELETE FROM coldfront.claims WHERE ticket = $1", claim.ticket)
	}
	return p.ack(ctx, ref)
}

// ack acknowledges each claim of node 1 on the table ref, unless a claim of node 2 has a lower ticket or has been
// granted.
func (p *peer) ack(ctx context.Context, ref string) error {
	const query = "SELECT ARRAY(SELECT ticket FROM coldfront.claims WHERE iceberg_table = $1 AND snowflake.get_node(ticket) = 1)"
	var tickets []int64
	if err := p.conn.QueryRow(ctx, query, ref).Scan(&tickets); err != nil {
		return fmt.Errorf("read the claims on %s: %w", ref, err)
	}

	for _, ticket := range tickets {
		isDeferred := slices.ContainsFunc(p.claims[ref], func(c *peerClaim) bool { return c.hasEntered || c.ticket < ticket })
		if !isDeferred {
			p.unapplied.Queue("INSERT INTO coldfront.claim_acks VALUES ($1, 'n2', $2) ON CONFLICT DO NOTHING", ticket, ref)
		}
	}
	return p.replicate(ctx)
}

func (p *peer) isStalled() bool { return !p.stalledAt.IsZero() }

// replicate applies the pending changes of node 2 on node 1, unless that node is stalled.
func (p *peer) replicate(ctx context.Context) error {
	if p.isStalled() || p.unapplied.Len() == 0 {
		return nil
	}

	batch := p.unapplied
	p.unapplied = pgx.Batch{}
	if err := p.conn.SendBatch(ctx, &batch).Close(); err != nil {
		return fmt.Errorf("apply changes on node 1: %w", err)
	}
	return nil
}
