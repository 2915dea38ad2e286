package steptest

import (
	"context"
	"errors"
	"sync"
	"time"

	"compactor/internal/commit"
	"compactor/internal/outcome"
)

// Claimer is a commit.Claimer that the test controls. The zero value grants the claim whenever it is
// free. Its methods are safe for concurrent use.
type Claimer struct {
	Busy      bool   // another writer holds the claim
	VerifyErr error  // returned by Verify
	OnVerify  func() // called at the start of Verify
	OnRelease func() // called after a claim is released, possibly by another goroutine than the step's
	// AckAge, if not zero, is how long a claim is recent unless it is kept recent, as on a ColdFront mesh.
	AckAge time.Duration
	// Lag, if not nil, returns how long a ColdFront mesh takes to grant a claim. A claim that took longer than AckAge is never recent.
	Lag func() time.Duration

	mu        sync.Mutex
	holder    *grant // nil while the claim is free
	acquired  int
	contended bool
}

// Acquire returns a new claim, or ErrClaimHeld if the claim is busy or was not released.
func (c *Claimer) Acquire(ctx context.Context, req commit.ClaimRequest) (commit.Claim, error) {
	var lag time.Duration
	if c.Lag != nil {
		lag = c.Lag()
		<-time.After(lag)
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	if c.Busy || c.holder != nil {
		return nil, outcome.ErrClaimHeld
	}

	c.holder = &grant{claimer: c, granted: time.Now(), isKeptRecent: req.KeepRecent, isLate: lag > c.AckAge}
	c.holder.ctx, c.holder.cancel = context.WithCancelCause(ctx)
	c.acquired++
	return c.holder, nil
}

// Acquired returns how often the claim was acquired.
func (c *Claimer) Acquired() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.acquired
}

// IsHeld reports whether the last claim has not been released.
func (c *Claimer) IsHeld() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.holder != nil
}

// SetContended sets whether claims report that another writer is waiting.
func (c *Claimer) SetContended(contended bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.contended = contended
}

// Revoke makes the holder, if there is one, lose the claim.
func (c *Claimer) Revoke() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.holder != nil {
		c.holder.cancel(errors.New("connection closed"))
	}
}

// grant is one acquisition.
type grant struct {
	claimer *Claimer
	ctx     context.Context
	cancel  context.CancelCauseFunc

	granted      time.Time
	isKeptRecent bool
	isLate       bool
}

func (g *grant) Context() context.Context { return g.ctx }

func (g *grant) Verify(context.Context) (time.Time, error) {
	if g.claimer.OnVerify != nil {
		g.claimer.OnVerify()
	}
	if g.ctx.Err() != nil {
		return time.Time{}, outcome.ErrClaimLost
	}
	return time.Now().Add(10 * time.Second), g.claimer.VerifyErr
}

func (g *grant) IsRecent() bool {
	return !g.isLate && (g.claimer.AckAge == 0 || g.isKeptRecent || time.Since(g.granted) <= g.claimer.AckAge)
}

func (g *grant) Contended(context.Context) (bool, error) {
	g.claimer.mu.Lock()
	defer g.claimer.mu.Unlock()
	return g.claimer.contended, nil
}

func (g *grant) Release(context.Context) error {
	g.claimer.mu.Lock()
	wasHeld := g.claimer.holder == g
	if wasHeld {
		g.claimer.holder = nil
	}
	g.claimer.mu.Unlock()

	g.cancel(errors.New("released"))
	if wasHeld && g.claimer.OnRelease != nil {
		g.claimer.OnRelease()
	}
	return nil
}

func (*grant) Waited() time.Duration { return 0 }

// HookedClaimer calls optional hooks before and after it acquires the claim.
type HookedClaimer struct {
	Claimer       commit.Claimer
	Before, After func()
}

// Acquire implements commit.Claimer.
func (h HookedClaimer) Acquire(ctx context.Context, req commit.ClaimRequest) (commit.Claim, error) {
	if h.Before != nil {
		h.Before()
	}
	c, err := h.Claimer.Acquire(ctx, req)
	if h.After != nil {
		h.After()
	}
	return c, err
}
