package commit

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"compactor/internal/catalog"
	"compactor/internal/outcome"
)

const (
	immediateRetries = 2 // retries that need no backoff
	backoffStep      = 10 * time.Millisecond

	// Bounds of the further delay after a throttled request.
	minThrottleBackoff = 250 * time.Millisecond
	maxThrottleBackoff = 8 * time.Second
)

// retryBudget limits and paces a step's attempts without progress, whether they end in a conflict, a throttled
// request, a yield or invalidated work.
type retryBudget struct {
	maxAttempts int
	timeout     time.Duration

	attempts  int
	started   time.Time // of the timeout; zero until the first request or invalidated work
	isLagging bool      // an attempt has ended with errLagging
}

// reset records progress.
func (b *retryBudget) reset() { *b = retryBudget{maxAttempts: b.maxAttempts, timeout: b.timeout} }

// start starts the timeout, unless it is running.
func (b *retryBudget) start() {
	if b.started.IsZero() {
		b.started = time.Now()
	}
}

// spend counts an attempt that ended with cause, and returns the delay before the next attempt if that is allowed.
// Delays are random, so that competing writers do not retry in lockstep.
func (b *retryBudget) spend(cause error) (delay time.Duration, allowed bool) {
	b.attempts++
	if b.attempts > immediateRetries {
		delay = 1 + rand.N(time.Duration(b.attempts)*backoffStep)
	}

	// The timeout does not apply to a yield, because the claim's own timeout limits the wait that follows.
	if errors.Is(cause, ErrYielded) {
		return delay, b.attempts < b.maxAttempts
	}
	b.start()
	elapsed := time.Since(b.started)

	// Waiting for as long as the failures have lasted doubles the delay each time.
	if response, ok := errors.AsType[*catalog.CommitError](cause); ok && response.Throttled() {
		delay += max(min(elapsed, maxThrottleBackoff), minThrottleBackoff, response.RetryAfter)
	}
	return delay, b.attempts < b.maxAttempts && elapsed+delay < b.timeout
}

// checkLag handles an attempt that ended with cause because replication on a ColdFront mesh lags. For any other cause, it
// does nothing. It returns nil if another attempt may follow, so that the step still commits if the lag ends.
//
// Unlike a writer's turn, lag can last for hours. The step therefore stops at its deadline, even though that discards its
// work. The error has a limitation, which makes a scheduled run wait quietly at first.
func (c *Committer) checkLag(ctx context.Context, cause error) error {
	if !errors.Is(cause, errLagging) {
		return nil
	}
	if !c.retries.isLagging {
		c.Log.Warn().Err(cause).Msg("replication lags; retrying until it catches up")
		c.retries.isLagging = true
	}

	// No later run could rebase late deletes, so that work has no deadline, and its failure is never quiet.
	hasAttempts := c.retries.attempts+1 < c.retries.maxAttempts
	if hasAttempts && (c.isFollowing || c.CheckTime(ctx) == nil) {
		return nil
	}
	class := outcome.ErrSkipped
	if commits, _ := c.Result.Committed(); commits > 0 {
		class = outcome.ErrPartial
	}
	err := fmt.Errorf("%s, so no change is safe; find out why replication between the nodes lags by over five seconds: %w", cause.Error(), class)
	if c.isFollowing {
		return err
	}
	return outcome.WithLimitation(outcome.LimitationReplicationLag, err)
}

// exhausted returns the error that ends a step whose last attempt ended with cause.
func (b *retryBudget) exhausted(cause error) error {
	class := outcome.ErrPartial
	if errors.Is(cause, outcome.ErrConflict) {
		class = outcome.ErrConflict
	}
	return outcome.Mark(class, fmt.Errorf("%s; gave up after attempt %d; run again at a quieter time, "+
		"or raise claim.commit_retry_timeout or claim.max_hold", cause.Error(), b.attempts))
}
