package claim

import (
	"context"
	"sync"
	"time"
)

const (
	// pingSuffix is appended to a table's name to form a name that no writer uses. A ping claims that name to test
	// whether the mesh still grants claims.
	pingSuffix = " (compactor ping)"
	// pingsPerAckAge is the most pings (test claims on an unused name) that are sent within Timing.AckAge. With the
	// default of 5s, the pause between two pings is 1.25s.
	pingsPerAckAge = 4
)

// ackClock decides whether a claim on a ColdFront mesh is recent enough for a commit; see Claim.IsRecent. It is safe
// for concurrent use.
//
// ColdFront grants a claim once the other nodes, the peers, have acknowledged (acked) it. But if a node has not applied
// a peer's changes for 10 to 15 seconds, the peer skips that node: it grants claims without the node's ack, and the
// node does not notice. Acks arrive in the same way as other changes. So while the nodes are connected, each grant
// shows that this node was applying the peers' changes. No peer has then skipped this node, as long as the request and
// the grants follow each other closely.
//
// The clock starts at the request. A grant restarts it, but only if the clock has run for at most maxAge. The claim is
// recent until the clock exceeds maxAge. For example, with the default of 5s and a request at 0s:
//
//   - The claim is granted at 2s. It is recent until 7s.
//   - A peer acks at once, but this node stalls before it applies the ack. The peer skips this node by 15s, and a
//     writer on the peer takes the table. The stall ends at 20s, the old ack is applied, and ColdFront grants the claim
//     here too. That grant is late and does not restart the clock, so the claim is never recent.
//   - With AcquireOptions.KeepRecent, test claims on an unused name (pings) are granted at about 1.25s, 2.5s, 3.75s and
//     so on. Each restarts the clock, so the claim is recent even if the table itself is granted only at 60s. If this
//     node instead stalls at 4s, the claim is recent until 8.75s. No peer skips this node before 14s, which leaves more
//     than 5s for a commit that has just been sent.
//
// The clock sees only grants, not acks. In a network partition, and for seconds after a node's restart, ColdFront
// grants a claim without the acks of the peers that it cannot reach. The clock cannot detect that.
type ackClock struct {
	now func() time.Time
	// maxAge is how long the claim stays recent after ackedAt. It comes from Timing.AckAge.
	maxAge time.Duration

	mu sync.Mutex
	// ackedAt is when the claim was requested. Each grant of the claim or of a test claim advances it to the time of
	// that grant, provided that the grant arrives within maxAge.
	ackedAt time.Time

	cancel context.CancelFunc // stops the pings; nil if they were never started
	pinger sync.WaitGroup
}

// newAckClock returns a clock that measures a claim's recency from now. Call it before the claim is requested, because
// the wait counts too.
func newAckClock(cfg Config) *ackClock {
	return &ackClock{now: cfg.Now, maxAge: cfg.Timing.AckAge, ackedAt: cfg.Now()}
}

// remaining returns how much longer the claim counts as recent enough for a commit. A negative result means that the
// claim is too old. The result then stays negative, whatever is granted later.
func (a *ackClock) remaining() time.Duration {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.maxAge - a.now().Sub(a.ackedAt)
}

// recordGrant notes that ColdFront has just granted the claim or a test claim, which keeps the claim recent for another
// maxAge. It ignores a grant that comes more than maxAge after the request or the previous grant. A peer may have
// acknowledged such a claim long ago, and have continued without this node since.
func (a *ackClock) recordGrant() {
	a.mu.Lock()
	defer a.mu.Unlock()
	if now := a.now(); now.Sub(a.ackedAt) <= a.maxAge {
		a.ackedAt = now
	}
}

// startPings keeps the claim recent by calling ping periodically in the background. ping must claim an unused name as a
// test, and return nil if ColdFront has granted that claim. The calls end when stop is called, ctx is done, or the
// claim is no longer recent.
func (a *ackClock) startPings(ctx context.Context, ping func(context.Context) error) {
	ctx, a.cancel = context.WithCancel(ctx)
	a.pinger.Go(func() {
		for a.remaining() >= 0 {
			select {
			case <-ctx.Done():
				return
			case <-time.After(a.maxAge / pingsPerAckAge):
			}

			pingCtx, cancel := context.WithTimeout(ctx, a.remaining())
			if ping(pingCtx) == nil {
				a.recordGrant()
			}
			cancel()
		}
	})
}

// stop ends the background test claims that startPings began, if any, and waits for the last to return. It is
// idempotent.
func (a *ackClock) stop() {
	if a.cancel != nil {
		a.cancel()
	}
	a.pinger.Wait()
}

// ping tests whether the mesh still grants claims to this node, and returns nil if it does. ColdFront has no call for
// that, so ping claims and releases an unused name that it derives from key. The claim on the table itself is
// unaffected.
func (c *coldFrontClaimer) ping(ctx context.Context, key Key) error {
	key.Table += pingSuffix
	held, err := c.Acquire(ctx, key, AcquireOptions{})
	if err == nil {
		err = held.Release(ctx)
	}
	if err != nil {
		c.server.cfg.Logger.Debug().Err(err).Msg("ColdFront has not granted the claim that tests replication")
	}
	return err
}
