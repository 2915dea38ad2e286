package claim

import (
	"context"
	"sync"
	"time"
)

const (
	// pingSuffix turns a table's name into a name that no writer claims.
	pingSuffix = " (compactor ping)"
	// pingsPerAckAge is how often the peers are pinged within Timing.AckAge.
	pingsPerAckAge = 4
)

// ackClock tells whether ColdFront has granted claims on a mesh without a long pause since a claim was requested.
//
// A peer skips a node that has not applied its changes for a while, and the skipped node cannot see that. While the
// nodes are connected, each grant shows that this node was applying the peers' changes, because their acks arrive in
// the same way. No peer has then skipped it as long as the request and the grants follow each other closely.
//
// The clock sees only grants, not acks. In a network partition, and for seconds after a node's restart, ColdFront
// grants a claim without the acks of the peers that it cannot reach. The clock cannot detect that.
type ackClock struct {
	now    func() time.Time
	maxAge time.Duration

	mu      sync.Mutex
	ackedAt time.Time // of the request, or of the last grant that came in time

	cancel context.CancelFunc // nil without pings
	pinger sync.WaitGroup
}

func newAckClock(cfg Config) *ackClock {
	return &ackClock{now: cfg.Now, maxAge: cfg.Timing.AckAge, ackedAt: cfg.Now()}
}

// remaining returns how much longer the last grant counts as recent. Once it is negative, it stays negative.
func (a *ackClock) remaining() time.Duration {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.maxAge - a.now().Sub(a.ackedAt)
}

// recordGrant notes that ColdFront has granted a claim. A late grant changes nothing: a peer may have sent its ack
// long ago, and have skipped this node since.
func (a *ackClock) recordGrant() {
	a.mu.Lock()
	defer a.mu.Unlock()
	if now := a.now(); now.Sub(a.ackedAt) <= a.maxAge {
		a.ackedAt = now
	}
}

// startPings calls ping periodically, until stop is called or the last grant is too old. ping returns nil after a grant.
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

// stop ends the pings and waits for the last one. It is idempotent.
func (a *ackClock) stop() {
	if a.cancel != nil {
		a.cancel()
	}
	a.pinger.Wait()
}

// ping asks for a new grant without giving up a table. ColdFront has no call for that, so it claims and
// releases an unused name.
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
