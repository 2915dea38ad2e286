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

// untrack forgets a claim that has been released, so that Close does not release it again.
func (s *claimSet) untrack(c *Claim) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.claims, c)
}

// grant describes the locks that a mode has just acquired for a table. claimSet.adopt confirms that they are still
// held, and turns the grant into a Claim.
type grant struct {
	key  Key
	mode Mode
	// reference is the string that is locked: Key.String, or ColdFront's name for the table.
	reference string
	// ticket identifies the grant: a ticket number, or else the PID of the PostgreSQL backend that holds the lock. It
	// is empty in the file and none modes.
	ticket    string
	started   time.Time         // when Acquire was called
	lease     lease             // checks and releases the locks
	contended []contentionCheck // looks for waiting writers; one for each lock
	acks      *ackClock         // decides Claim.IsRecent; nil except on a ColdFront mesh
	expires   bool              // whether the claim is revoked if it is not renewed; false for file and none
	term      time.Duration     // how long a successful check of the claim is valid
	// renewedAt is when the locks were last known to be valid. If the claim expires and that time is term or more ago,
	// adopt fails. Zero means that they are valid as of the call to adopt.
	renewedAt time.Time
}

// adopt is the last stage of Acquire in every mode. It checks once that the granted locks are held, starts the
// goroutine that renews them, and returns the Claim, which Close releases unless the caller does. The claim's context
// is a child of ctx. After an error nothing is held.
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
