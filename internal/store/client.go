package store

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"io"
	"net/http"
	"sync"
	"time"

	"compactor/internal/backoff"
)

// limitedClient sends the attempts of a backend, below the retry loop of its SDK. It applies the
// Store's limits, abandons stalled attempts and records the server's clock.
type limitedClient struct {
	store *Store
	http  *http.Client
	clock *serverClock
}

// Do sends one attempt. A successful download keeps its slot until its body is closed. Every other
// response is complete when Do returns.
func (c *limitedClient) Do(req *http.Request) (*http.Response, error) {
	ctx := req.Context()
	history := retryHistoryFrom(ctx)
	release, err := c.store.inFlight.acquire(ctx, laneOf(req), history.slots(req))
	if err != nil {
		return nil, fmt.Errorf("wait for the limit on concurrent requests: %w", err)
	}

	if c.store.opts.Lifetime.Err() != nil {
		release(0)
		return nil, shutdownError{}
	}

	// The rate limit comes second. Otherwise requests could pass it, queue up, and leave in a burst.
	if err := c.store.limiter.Wait(ctx); err != nil {
		release(0)
		return nil, fmt.Errorf("wait for the request rate limit: %w", cmp.Or(context.Cause(ctx), err))
	}

	var resp *http.Response
	if publish := publishRequestFrom(ctx); publish != nil {
		resp, err = publish.send(req, func(detached *http.Request) (*http.Response, error) { return c.send(ctx, detached, history) })
	} else {
		resp, err = c.send(ctx, req, history)
	}
	if mayBeRetried := err != nil || isThrottled(resp.StatusCode) || resp.StatusCode >= http.StatusInternalServerError; mayBeRetried && ctx.Err() == nil {
		backoff.Announce(ctx) // The SDK is about to sleep.
	}
	if err != nil {
		release(0)
		return nil, redactQuery(err)
	}

	if isThrottled(resp.StatusCode) {
		history.throttled++
		c.store.throttleWarning.record(c.store.opts.Log, req, "the object store is throttling requests")
	}
	if !isStreamed(req, resp) {
		release(resp.StatusCode)
		return resp, nil
	}

	// If an SDK drops the response without closing it, the watchdog's cancellation frees the slot.
	free := sync.OnceFunc(func() { release(resp.StatusCode) })
	context.AfterFunc(resp.Request.Context(), free) //nolint:contextcheck // It derives from the request's context.
	resp.Body = &cleanupBody{ReadCloser: resp.Body, cleanup: free}
	return resp, nil
}

// send performs the exchange under a watchdog.
func (c *limitedClient) send(caller context.Context, req *http.Request, history *retryHistory) (*http.Response, error) {
	history.attempts++
	req, watchdog := watch(caller, req, c.store.stalls.timeout(req, history))
	unregister := context.AfterFunc(c.store.opts.Lifetime, func() { watchdog.cancel(shutdownError{}) }) //nolint:contextcheck // It applies in addition to the request's context.
	finish := sync.OnceFunc(func() {
		unregister()
		if watchdog.stop() {
			history.stalled++
			c.store.stallWarning.record(c.store.opts.Log, req, "requests to the object store are stalling")
		}
	})

	start := time.Now()
	resp, err := c.http.Do(req)
	if err != nil {
		finish()
		return nil, err //nolint:wrapcheck // The SDK classifies the HTTP client's error.
	}
	watchdog.extend()
	c.clock.observe(resp)
	c.store.clock.observe(resp)
	if resp.StatusCode < http.StatusMultipleChoices {
		c.store.stalls.observe(req, time.Since(start))
	}

	resp.Body = &cleanupBody{ReadCloser: &watchedBody{ReadCloser: resp.Body, watchdog: watchdog}, cleanup: finish}
	if isStreamed(req, resp) {
		return resp, nil
	}

	// Reading the body here turns an interruption into a connection error, which the SDKs retry.
	body, err := io.ReadAll(resp.Body)
	_ = resp.Body.Close() // The read has reported any failure.
	if err != nil {
		return nil, fmt.Errorf("read response with status %d: %w", resp.StatusCode, err)
	}
	resp.Body = io.NopCloser(bytes.NewReader(body))
	return resp, nil
}

// isStreamed reports whether resp carries the bytes of an object, which fetch reads and resumes.
func isStreamed(req *http.Request, resp *http.Response) bool {
	return isDownload(req) && (resp.StatusCode == http.StatusOK || resp.StatusCode == http.StatusPartialContent)
}

func isDownload(req *http.Request) bool {
	return hasHeader(req, "Range") || hasHeader(req, "x-ms-range")
}

func isCopyRequest(req *http.Request) bool {
	return hasHeader(req, "X-Amz-Copy-Source") || hasHeader(req, "x-ms-copy-source")
}

// hasHeader looks up the exact key, because Azure's SDK does not use canonical keys.
func hasHeader(req *http.Request, key string) bool { return len(req.Header[key]) > 0 }
