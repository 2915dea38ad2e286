package catalog

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/apache/iceberg-go/table"
	"github.com/rs/zerolog"

	"compactor/internal/backoff"
	"compactor/internal/redact"
)

const (
	// RetryPeriod is how long a read is retried while the catalog is unavailable. The REST client of Iceberg Java waits
	// for 1, 2, 4, 8 and 16 seconds.
	RetryPeriod = 30 * time.Second

	minRetryDelay = 100 * time.Millisecond
	maxRetryDelay = 4 * time.Second
	quietPeriod   = 2 * time.Second // a shorter outage is not logged

	probeTimeout = 10 * time.Second
	// pauseFactor is how many times longer than a failed probe the pause in requests after it lasts.
	pauseFactor = 10
)

// UnavailableError is the failure of a request that may succeed once the catalog has restarted or is less busy.
type UnavailableError struct {
	Err        error
	RetryAfter time.Duration // from the Retry-After header; 0 if there was none
}

// Error returns the message of the cause.
func (e *UnavailableError) Error() string { return e.Err.Error() }

// Unwrap returns the cause.
func (e *UnavailableError) Unwrap() error { return e.Err }

// IsUnavailable reports whether a read or a commit failed because the catalog is unavailable. It is false for a commit
// whose request may have been sent.
func IsUnavailable(err error) bool {
	if commit, ok := errors.AsType[*CommitError](err); ok && commit.Sent {
		return false
	}
	_, isUnavailable := errors.AsType[*UnavailableError](err)
	return isUnavailable
}

// MarkOutage returns err as an *UnavailableError if backend is an OutageDetector that recognizes it, and otherwise
// unchanged. err must come from the catalog itself, not from a table's files.
func MarkOutage(backend any, err error) error {
	if detector, ok := backend.(OutageDetector); ok && err != nil && !IsUnavailable(err) && detector.IsOutage(err) {
		return &UnavailableError{Err: err}
	}
	return err
}

// outage retries the reads of one catalog. They share the RetryPeriod, so that a dead catalog delays a run once, and
// not for each table. It is safe for concurrent use.
//
// For example, the catalog stops at 0s. Reads that fail at 1s and at 20s are both retried until 31s. Later reads get one
// attempt each, until any read has a response.
type outage struct {
	log zerolog.Logger

	mu          sync.Mutex
	began       time.Time // the first failure since the latest response; zero if there is none
	failedAt    time.Time // the latest failure
	respondedAt time.Time
	isLogged    bool
	// broken holds the subjects whose reads fail although the catalog responds to others. They get one attempt, because
	// the search for shared files loads a broken table again for each of its neighbors.
	broken map[string]bool
	// Until pausedUntil, reads fail with pauseErr and send no request.
	pausedUntil time.Time
	pauseErr    error
}

// retry calls attempt until it returns anything but an *UnavailableError, the RetryPeriod is over, or ctx is done.
// subject names what is read. The waits are announced, so a round yields its claim during them.
func (o *outage) retry(ctx context.Context, subject string, attempt func() error) error {
	var last error
	started := time.Now()
	for delay := minRetryDelay; ; delay = min(2*delay, maxRetryDelay) {
		attemptedAt := time.Now()
		err := attempt()
		unavailable, isUnavailable := errors.AsType[*UnavailableError](err)
		switch {
		case err != nil && ctx.Err() != nil:
			return cmp.Or(last, err)
		case !isUnavailable && (errors.Is(err, context.DeadlineExceeded) || errors.Is(err, context.Canceled)):
			return err // The request has had its time, and there was no response.
		case !isUnavailable:
			o.recordResponse(subject)
			return err
		}
		last = err

		left := min(o.recordFailure(subject, attemptedAt), RetryPeriod-time.Since(started))
		if left <= 0 {
			return err
		}
		wait := min(max(delay, unavailable.RetryAfter), left)
		if time.Since(started)+wait > quietPeriod {
			o.logOnce(err)
		}
		if backoff.Wait(ctx, wait) != nil {
			return err
		}
	}
}

// recordResponse ends the outage.
func (o *outage) recordResponse(subject string) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.began = time.Time{}
	o.respondedAt = time.Now()
	o.pausedUntil = time.Time{}
	delete(o.broken, subject)
}

// recordFailure returns for how much longer a read of subject may be retried.
func (o *outage) recordFailure(subject string, attemptedAt time.Time) time.Duration {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.broken[subject] {
		return 0
	}

	// A Go program keeps its catalog for many runs, and the catalog may have recovered between them.
	if o.began.IsZero() || attemptedAt.Sub(o.failedAt) > 2*RetryPeriod {
		o.began = time.Now()
		o.isLogged = false
	}
	o.failedAt = time.Now()
	return RetryPeriod - time.Since(o.began)
}

func (o *outage) logOnce(err error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if !o.isLogged {
		o.log.Warn().Msg("the catalog is unavailable; retrying") // If that fails, the report has the cause.
		o.log.Debug().Err(redact.Error(err)).Msg("catalog request failed")
	}
	o.isLogged = true
}

// read is like retry, but also keeps slow failures from adding up. Once a read has failed for good, probe tells a dead
// catalog from a broken table. If the probe fails too, reads pause for pauseFactor times its duration, and at most for
// the RetryPeriod. The remaining tables of a run then fail at once, instead of each waiting for a timeout.
func (o *outage) read(ctx context.Context, subject string, attempt func() error, probe func(context.Context) error) error {
	if err := o.checkPause(); err != nil {
		return err
	}
	started := time.Now()
	err := o.retry(ctx, subject, attempt)
	if !hasNoResponse(err) || ctx.Err() != nil {
		return err
	}

	probedAt := time.Now()
	probeCtx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	isDead := hasNoResponse(probe(probeCtx))

	o.mu.Lock()
	defer o.mu.Unlock()
	switch {
	case ctx.Err() != nil:
	case !isDead && o.broken == nil:
		o.broken = map[string]bool{subject: true}
	case !isDead:
		o.broken[subject] = true
	case o.respondedAt.Compare(started) <= 0:
		o.pausedUntil = time.Now().Add(min(pauseFactor*time.Since(probedAt), RetryPeriod))
		o.pauseErr = fmt.Errorf("the catalog has stopped responding; an earlier request failed: %w", err)
	}
	return err
}

func (o *outage) checkPause() error {
	o.mu.Lock()
	defer o.mu.Unlock()
	if time.Now().Before(o.pausedUntil) {
		return o.pauseErr
	}
	return nil
}

func hasNoResponse(err error) bool {
	return IsUnavailable(err) || errors.Is(err, context.DeadlineExceeded)
}

// read returns the result of call, which changes nothing in the catalog, and retries it as outage.read does. Each
// attempt has the catalog's timeout. subject names what is read.
func read[T any](ctx context.Context, c *Catalog, subject string, call func(context.Context) (T, error)) (value T, _ error) {
	err := c.outage.read(ctx, subject, func() (err error) {
		value, err = callWithTimeout(ctx, c, call)
		return err
	}, c.probe)
	return value, err
}

// probeName is the name of a namespace and a table that are not expected to exist.
const probeName = "compactor_probe"

// probe sends a request that depends on no table.
func (c *Catalog) probe(ctx context.Context) error {
	_, err := callWithTimeout(ctx, c, func(ctx context.Context) (bool, error) {
		return c.backend.TableExists(ctx, table.Identifier{probeName, probeName})
	})
	return err
}
