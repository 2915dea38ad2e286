package claim

import (
	"context"
	"fmt"
	"time"
)

// Claimer acquires claims in one mode. It is safe for concurrent use. Claims on different tables
// can be held at the same time, and each uses its own connection.
type Claimer interface {
	// Mode returns the mode in use, never ModeAuto.
	Mode() Mode
	// Acquire waits for the table's claim and returns it. The caller must release the claim.
	//
	// It returns a *HeldError if opts.Timeout expires, a *SetupError if the server's settings make the claim unsafe,
	// and a wrapped context.Cause(ctx) if ctx is done. It returns a *LostError if the claim was granted but could not
	// be confirmed in time, for example because the process was paused. Any other error means that the key is invalid,
	// or that PostgreSQL or the lock file failed. After an error nothing is held or queued, and it is safe to retry.
	Acquire(ctx context.Context, key Key, opts AcquireOptions) (*Claim, error)

	// Status returns the table's holder and waiters. It does not queue or change anything, and may be called while
	// claims are held. It fails if the key is invalid, or if PostgreSQL or the lock file cannot be read. It is safe to
	// retry.
	Status(ctx context.Context, key Key) (Status, error)

	// Close releases every claim that is still held. It is idempotent.
	Close() error
}

// validatingClaimer wraps the Claimer of any mode and rejects invalid keys.
type validatingClaimer struct{ Claimer }

// Acquire implements [Claimer.Acquire], and rejects an invalid key. If the first check of a newly granted claim times
// out, or finds that the session has expired, it returns a *LostError.
func (v validatingClaimer) Acquire(ctx context.Context, key Key, opts AcquireOptions) (*Claim, error) {
	if err := key.Validate(); err != nil {
		return nil, err
	}
	c, err := v.Claimer.Acquire(ctx, key, opts)
	return c, classifyExpired(key, err)
}

func (v validatingClaimer) Status(ctx context.Context, key Key) (Status, error) {
	if err := key.Validate(); err != nil {
		return Status{}, err
	}
	return v.Claimer.Status(ctx, key)
}

// AcquireOptions configures one call to Acquire.
type AcquireOptions struct {
	// Timeout is how long Acquire waits for the claim before it returns a *HeldError. Zero waits until the context is
	// done.
	Timeout time.Duration
	// OnWait, if set, receives progress about once a second. It may be called from another
	// goroutine, but never concurrently or after Acquire has returned. It must not block.
	OnWait func(Waiting)
	// KeepRecent keeps [Claim.IsRecent] true through a long wait or hold, for as long as a ColdFront mesh grants claims
	// promptly. Without it, the claim is no longer recent once the wait or the hold has exceeded Timing.AckAge.
	// KeepRecent has no effect on a single node or in other modes.
	//
	// To test the mesh, the Claimer claims and releases an unused name about once a second, over a second connection.
	// It does so from the start of the wait until Release, or until the context passed to Acquire is canceled. Each
	// test writes rows to every node.
	KeepRecent bool
}

// Waiting describes a call to Acquire that is still waiting. It is passed to AcquireOptions.OnWait.
type Waiting struct {
	// Elapsed is the time spent waiting so far.
	Elapsed time.Duration
	// Holder names the current holder, or is empty if unknown.
	Holder string
	// HeldFor is how long the holder has held the claim, or zero if unknown.
	HeldFor time.Duration
	// Detail is a human-readable note, such as the number of waiters or an unresponsive peer.
	Detail string
}

// Claim is the right to commit to one table until Release. Its methods are safe for concurrent use.
type Claim struct {
	key        Key
	mode       Mode
	reference  string
	ticket     string
	waited     time.Duration
	acquiredAt time.Time
	ctx        context.Context
	cancel     context.CancelCauseFunc
	keeper     *keeper           // renews, verifies and releases the claim
	contended  []contentionCheck // one for each lock of the claim
	acks       *ackClock         // decides IsRecent; nil except on a ColdFront mesh
	untrack    func(*Claim)      // removes the claim from those that Claimer.Close releases
}

// Context returns a child of the context passed to Acquire. It is also canceled when the claim is
// released, or lost (with a *LostError as the cause). Use it for all work that needs the claim.
//
// Canceling the parent context does not release the claim. The claim is renewed until Release, so that cleanup still
// runs under the claim.
func (c *Claim) Context() context.Context { return c.ctx }

// Verify checks with PostgreSQL, or with the lock file in file mode, that the claim is still held. Call it just before
// a commit. It returns the deadline by which the commit must finish or be abandoned.
//
// The deadline is a fixed time after the check was sent. That time is Timing.Lease minus Timing.Grace in the advisory
// and coldfront modes, half of the window in bakery mode, and Timing.FileCAS in the file and none modes.
//
// It returns a *LostError if the claim is lost, in which case the claim's context is canceled too. If ctx is done
// first, it returns a wrapped context.Cause(ctx); the claim is unaffected, and Verify may be called again.
//
// On a ColdFront mesh, Verify consults only the local node. Check [Claim.IsRecent] as well.
func (c *Claim) Verify(ctx context.Context) (time.Time, error) {
	return c.keeper.verify(ctx)
}

// IsRecent reports whether the claim was granted recently enough for a commit. It does no I/O, and is always true
// except on a ColdFront mesh. There, the other nodes continue without a node that seems silent, and do not tell it. A
// writer on another node can then hold the table too, although Verify succeeds.
//
// IsRecent is false if the wait took longer than Timing.AckAge, or once that time has passed since the grant. With the
// default of 5s, a claim that is granted after a wait of 2s is recent for the next 5s. A claim that is granted after a
// wait of 6s is never recent. AcquireOptions.KeepRecent allows longer waits and holds. Once IsRecent is false, it stays
// false: release the claim, acquire it again and reload the table.
//
// A recent grant guards against a stall of this node, but does not prove that the other nodes have acknowledged the
// claim. In a network partition, and for seconds after a node's restart, ColdFront grants the claim on both sides.
// IsRecent cannot detect that, and only the catalog's compare-and-swap then protects the commit.
func (c *Claim) IsRecent() bool { return c.acks == nil || c.acks.remaining() >= 0 }

// Contended reports whether another writer may be waiting for the claim, so that a holder with long work can release it
// early. It returns false only on evidence that nobody waits, and always in mode none. If the mode cannot tell, it
// returns true, along with the error if there was one.
//
// A writer counts while it is queued. Between two attempts with a try-lock or a short lock_timeout, it is not queued
// and cannot be seen.
//
// Contended returns within three seconds, and is cheap enough to call several times a second. It uses a connection of
// its own, so neither a failure nor the cancellation of ctx affects the claim.
func (c *Claim) Contended(ctx context.Context) (bool, error) {
	ctx, cancel := context.WithTimeout(ctx, contentionTimeout)
	defer cancel()

	for _, check := range c.contended {
		switch contended, err := check(ctx); {
		case err != nil:
			return true, fmt.Errorf("look for writers waiting for claim %s: %w", c.key, err)
		case contended:
			return true, nil
		}
	}
	return false, nil
}

// Release releases the claim and cancels its context. It ignores the cancellation of ctx, and is
// bounded by Timing.Release. It is safe to call on a claim that is already released or lost.
//
// In the PostgreSQL modes, an error means that the server did not confirm the release. The connection is then closed,
// and the server frees the table no later than Timing.Lease after the claim's last query. In file mode, the table is
// free even after an error.
func (c *Claim) Release(ctx context.Context) error {
	err := c.keeper.release(ctx)
	c.cancel(errReleased)
	if c.acks != nil {
		c.acks.stop()
	}
	c.untrack(c)
	return err
}

// Key returns the table's key.
func (c *Claim) Key() Key { return c.key }

// Mode returns the mode in which the claim was acquired.
func (c *Claim) Mode() Mode { return c.mode }

// Reference returns the string that is locked. It is Key.String, except in coldfront mode, where it is ColdFront's name
// for the table, such as "ice"."sales"."orders".
func (c *Claim) Reference() string { return c.reference }

// Ticket identifies this grant. It is the ticket number in bakery mode, and on a ColdFront mesh if the role may read
// the tickets. Otherwise it is the PID of the PostgreSQL backend that holds the lock. It is empty in the file and none
// modes.
func (c *Claim) Ticket() string { return c.ticket }

// Waited returns how long Acquire took.
func (c *Claim) Waited() time.Duration { return c.waited }

// AcquiredAt returns when the claim was granted, by this machine's clock.
func (c *Claim) AcquiredAt() time.Time { return c.acquiredAt }
