package transport

import (
	"context"
	"io"
	"net/http"
	"sync/atomic"
	"time"
)

// retryHistory counts the attempts of one request. It travels in the context, from above the retry
// loops down to the HTTP client. Attempts are sequential, so it needs no lock.
type retryHistory struct {
	attempts, throttled, stalled int
}

type retryHistoryKey struct{}

// WithRetryHistory starts a history, unless an outer retry loop has already done so.
func WithRetryHistory(ctx context.Context) context.Context {
	return context.WithValue(ctx, retryHistoryKey{}, retryHistoryFrom(ctx))
}

func retryHistoryFrom(ctx context.Context) *retryHistory {
	if h, ok := ctx.Value(retryHistoryKey{}).(*retryHistory); ok {
		return h
	}
	return &retryHistory{}
}

// slots returns the number of slots for the next attempt. It doubles with every throttled attempt, so
// a retry meets fewer concurrent requests and does not keep failing while others succeed.
func (h *retryHistory) slots(req *http.Request) int {
	const maxDoublings = 6
	if isCopyRequest(req) {
		return 1 // Package remote applies the same rule among copies.
	}
	return 1 << min(h.throttled, maxDoublings)
}

// publishGracePeriod is how long the request that makes an object visible may continue after the
// writer's context is done.
const publishGracePeriod = 5 * time.Second

// PublishRequest tracks the request that makes an object visible. Canceling the writer's context
// does not interrupt an attempt in flight, because the object store could then apply it after the
// cleanup has deleted the object. Instead, the attempt gets a grace period and is not retried.
type PublishRequest struct {
	// OutcomeUnknown is set if the object store neither confirmed nor rejected an attempt.
	OutcomeUnknown atomic.Bool
}

type publishRequestKey struct{}

// Bind returns a context whose requests are attempts of p.
func (p *PublishRequest) Bind(ctx context.Context) context.Context {
	return context.WithValue(ctx, publishRequestKey{}, p)
}

// send makes one attempt. Closing the response body releases the request's context.
func (p *PublishRequest) send(req *http.Request, do func(*http.Request) (*http.Response, error)) (*http.Response, error) {
	parent := req.Context()
	if parent.Err() != nil {
		return nil, context.Cause(parent)
	}

	ctx, cancel := context.WithCancelCause(context.WithoutCancel(parent))
	stop := context.AfterFunc(parent, func() {
		select {
		case <-time.After(publishGracePeriod):
			cancel(context.Cause(parent))
		case <-ctx.Done():
		}
	})
	cleanup := func() {
		stop()
		cancel(nil)
	}

	resp, err := do(req.WithContext(ctx))
	if err != nil {
		p.OutcomeUnknown.Store(true)
		cleanup()
		return nil, err
	}
	if resp.StatusCode >= http.StatusInternalServerError {
		p.OutcomeUnknown.Store(true)
	}
	resp.Body = &cleanupBody{ReadCloser: resp.Body, cleanup: cleanup}
	return resp, nil
}

// cleanupBody calls cleanup when the response body is closed.
type cleanupBody struct {
	io.ReadCloser
	cleanup func()
}

func (b *cleanupBody) Close() error {
	defer b.cleanup()
	return b.ReadCloser.Close() //nolint:wrapcheck // A wrapper passes errors through.
}
