package commit

import (
	"math/rand/v2"
	"time"
)

const (
	immediateRetries    = 2 // retries after a conflict that are sent without a backoff
	conflictBackoffStep = 10 * time.Millisecond
	maxConflictBackoff  = time.Second

	// Bounds of the exponential backoff after a throttled commit, before jitter.
	minThrottleBackoff = 250 * time.Millisecond
	maxThrottleBackoff = 8 * time.Second
)

// retry limits and paces the commit requests of one round. Its delays are random, so that competing
// writers do not retry in lockstep.
type retry struct {
	cfg Config

	deadline        time.Time // zero until the first request
	conflicts       int
	throttleBackoff time.Duration
}

// start starts the retry timeout. Only the first call has an effect.
func (r *retry) start() {
	if r.deadline.IsZero() {
		r.deadline = time.Now().Add(r.cfg.RetryTimeout)
	}
}

// afterConflict counts a conflict, and returns the delay before the next attempt if one is allowed.
func (r *retry) afterConflict() (delay time.Duration, allowed bool) {
	r.conflicts++
	if r.conflicts > immediateRetries {
		delay = 1 + rand.N(min(maxConflictBackoff, time.Duration(r.conflicts)*conflictBackoffStep))
	}
	return delay, r.conflicts < r.cfg.MaxAttempts && time.Now().Before(r.deadline)
}

// afterThrottling is like afterConflict for a catalog that asks for a retry after the given time.
func (r *retry) afterThrottling(retryAfter time.Duration, attempts int) (delay time.Duration, allowed bool) {
	r.throttleBackoff = min(max(2*r.throttleBackoff, minThrottleBackoff), maxThrottleBackoff)
	delay = max(r.throttleBackoff+rand.N(r.throttleBackoff/2), retryAfter)
	return delay, delay < time.Until(r.deadline) && attempts < r.cfg.MaxAttempts
}
