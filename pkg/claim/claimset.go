package claim

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"
)

// claimSet tracks the open claims of a Claimer so that Close can release them.
type claimSet struct {
	mu     sync.Mutex
	claims map[*Claim]struct{}
}

// Close releases every claim that is still held.
func (s *claimSet) Close() error {
	s.mu.Lock()
	open := slices.Collect(maps.Keys(s.claims))
	s.mu.Unlock()

	var errs []error
	for _, c := range open {
		errs = append(errs, c.Release(context.Background()))
	}
	return errors.Join(errs...)
}

func (s *claimSet) untrack(c *Claim) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.claims, c)
}

// grant describes a claim that was granted but is not yet confirmed.
type grant struct {
	key       Key
	mode      Mode
	reference string
	ticket    string
	started   time.Time
	lease     lease
	contended []contentionCheck // one for each lock
	acks      *ackClock         // nil except on a ColdFront mesh
	expires   bool
	term      time.Duration
	// renewedAt is when the lease was last known to be valid, if that was before the grant.
	renewedAt time.Time
}

// adopt confirms a grant, starts its keeper and returns the claim. After an error nothing is held.
func (s *claimSet) adopt(ctx context.Context, cfg Config, g grant) (*Claim, error) {
	now := cfg.Now()
	workCtx, cancel := context.WithCancelCause(ctx)
	c := &Claim{
		key: g.key, mode: g.mode, reference: g.reference, ticket: g.ticket,
		waited: now.Sub(g.started), acquiredAt: now,
		ctx: workCtx, cancel: cancel, contended: g.contended, acks: g.acks, untrack: s.untrack,
	}

	k, err := startKeeper(ctx, keeperConfig{
		key: g.key, timing: cfg.Timing, now: cfg.Now, log: cfg.Logger,
		term: g.term, expires: g.expires, onLost: cancel,
	}, g.lease, cmp.Or(g.renewedAt, now))
	if err != nil {
		cancel(err)
		return nil, err
	}
	c.keeper = k

	s.mu.Lock()
	defer s.mu.Unlock()
	if s.claims == nil {
		s.claims = make(map[*Claim]struct{})
	}
	s.claims[c] = struct{}{}
	return c, nil
}
