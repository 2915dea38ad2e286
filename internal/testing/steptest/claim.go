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

func (c *grant) Context() context.Context { return c.ctx }

func (c *grant) Verify(context.Context) (time.Time, error) {
	if c.claimer.OnVerify != nil {
		c.claimer.OnVerify()
	}
	if c.ctx.Err() != nil {
		return time.Time{}, outcome.ErrClaimLost
	}
	return time.Now().Add(10 * time.Second), c.claimer.VerifyErr
}

func (c *grant) IsRecent() bool {
	return !c.isLate && (c.claimer.AckAge == 0 || c.isKeptRecent || time.Since(c.granted) <= c.claimer.AckAge)
}

func (c *grant) Contended(context.Context) (bool, error) {
	c.claimer.mu.Lock()
	defer c.claimer.mu.Unlock()
	return c.claimer.contended, nil
}

func (c *grant) Release(context.Context) error {
	c.claimer.mu.Lock()
	wasHeld := c.claimer.holder == c
	if wasHeld {
		c.claimer.holder = nil
	}
	c.claimer.mu.Unlock()

	c.cancel(errors.New("released"))
	if wasHeld && c.claimer.OnRelease != nil {
		c.claimer.OnRelease()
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
