package store

import (
	"context"
	"io"
	"net/http"
	"sync/atomic"
	"time"
)

// publishRequest tracks the request that makes an object visible. Canceling the writer's context
// does not interrupt an attempt in flight, because the object store could then apply it after the
// cleanup has deleted the object. Instead, the attempt gets a grace period and is not retried.
type publishRequest struct {
	grace time.Duration
	// outcomeUnknown is set if the object store neither confirmed nor rejected an attempt.
	outcomeUnknown atomic.Bool
}

type publishRequestKey struct{}

// bind returns a context whose requests are attempts of p.
func (p *publishRequest) bind(ctx context.Context) context.Context {
	return context.WithValue(ctx, publishRequestKey{}, p)
}

func publishRequestFrom(ctx context.Context) *publishRequest {
	p, _ := ctx.Value(publishRequestKey{}).(*publishRequest)
	return p
}

// send makes one attempt. Closing the response body releases the request's context.
func (p *publishRequest) send(req *http.Request, do func(*http.Request) (*http.Response, error)) (*http.Response, error) {
	parent := req.Context()
	if parent.Err() != nil {
		return nil, context.Cause(parent)
	}

	ctx, cancel := context.WithCancelCause(context.WithoutCancel(parent))
	stop := context.AfterFunc(parent, func() {
		timer := time.NewTimer(p.grace)
		defer timer.Stop()
		select {
		case <-timer.C:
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
		p.outcomeUnknown.Store(true)
		cleanup()
		return nil, err
	}
	if resp.StatusCode >= http.StatusInternalServerError {
		p.outcomeUnknown.Store(true)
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
