package transport

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"sync"
	"time"

	"github.com/rs/zerolog"

	"compactor/internal/backoff"
	"compactor/internal/limits"
	"compactor/internal/store"
)

// Client sends the attempts of a backend, below the retry loop of its SDK. It applies the
// Pool's limits, abandons stalled attempts and records the server's clock.
type Client struct {
	Server Server // of the latest response

	pool *Pool
	http *http.Client
}

// Do sends one attempt. A successful download keeps its slot until its body is closed. Every other
// response is complete when Do returns.
func (c *Client) Do(req *http.Request) (*http.Response, error) {
	ctx := req.Context()
	history := retryHistoryFrom(ctx)
	release, err := c.pool.inFlight.acquire(ctx, laneOf(req), history.slots(req))
	if err != nil {
		return nil, fmt.Errorf("wait for the limit on concurrent requests: %w", err)
	}

	if c.pool.opts.Lifetime.Err() != nil {
		release(0)
		return nil, shutdownError{}
	}

	// The rate limit comes second. Otherwise requests could pass it, queue up, and leave in a burst.
	if err := c.pool.limiter.Wait(ctx); err != nil {
		release(0)
		return nil, fmt.Errorf("wait for the request rate limit: %w", cmp.Or(context.Cause(ctx), err))
	}

	var resp *http.Response
	if publish, ok := ctx.Value(publishRequestKey{}).(*PublishRequest); ok {
		resp, err = publish.send(req, func(detached *http.Request) (*http.Response, error) { return c.send(ctx, detached, history) })
	} else {
		resp, err = c.send(ctx, req, history)
	}
	if mayBeRetried := err != nil || IsThrottled(resp.StatusCode) || resp.StatusCode >= http.StatusInternalServerError; mayBeRetried && ctx.Err() == nil {
		backoff.Announce(ctx) // The SDK is about to sleep.
	}
	if err != nil {
		release(0)
		return nil, RedactQuery(err)
	}

	if IsThrottled(resp.StatusCode) {
		history.throttled++
		c.pool.throttleWarning.record(c.pool.opts.Log, req, "the object store is throttling requests")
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
func (c *Client) send(caller context.Context, req *http.Request, history *retryHistory) (*http.Response, error) {
	history.attempts++
	c.pool.meter.requests.Add(1)
	req, watchdog := c.pool.stalls.watch(caller, req, c.pool.stalls.timeout(req, history))
	unregister := context.AfterFunc(c.pool.opts.Lifetime, func() { watchdog.cancel(shutdownError{}) }) //nolint:contextcheck // It applies in addition to the request's context.
	finish := sync.OnceFunc(func() {
		unregister()
		if watchdog.stop() {
			history.stalled++
			c.pool.stallWarning.record(c.pool.opts.Log, req, "requests to the object store are stalling")
		}
	})

	start := time.Now()
	resp, err := c.http.Do(req)
	if err != nil {
		finish()
		return nil, err //nolint:wrapcheck // The SDK classifies the HTTP client's error.
	}
	watchdog.extend()
	c.pool.meter.uploaded.Add(max(0, req.ContentLength))
	c.Server.observe(resp)
	c.pool.Server.observe(resp)
	if resp.StatusCode < http.StatusMultipleChoices {
		c.pool.stalls.observe(req, time.Since(start))
	}

	resp.Body = &cleanupBody{ReadCloser: &watchedBody{ReadCloser: resp.Body, watchdog: watchdog}, cleanup: finish}
	if isStreamed(req, resp) {
		return resp, nil
	}

	// Reading the body here turns an interruption into a connection error, which the SDKs retry.
	body, err := io.ReadAll(io.LimitReader(resp.Body, limits.StoreReply().Max+1))
	_ = resp.Body.Close() // The read has reported any failure.
	if err != nil {
		return nil, fmt.Errorf("read response with status %d: %w", resp.StatusCode, err)
	}
	if err := limits.StoreReply().Check(int64(len(body))); err != nil {
		return nil, permanentError{fmt.Errorf("the response %w", err)}
	}
	resp.Body = io.NopCloser(bytes.NewReader(body))
	return resp, nil
}

// isStreamed reports whether resp carries the bytes of an object, which the caller reads and resumes.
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

// RedactQuery removes the query from the URL in err, because it may contain an Azure SAS token or a
// remote signature. It modifies the error in place, so that wrapping errors cannot leak it either.
func RedactQuery(err error) error {
	if ue, ok := errors.AsType[*url.Error](err); ok {
		ue.URL, _, _ = strings.Cut(ue.URL, "?")
	}
	return err
}

// shutdownError is the error of a request that outlasts Options.Lifetime.
type shutdownError struct{}

func (shutdownError) Error() string { return "the time allowed for shutdown has run out" }

// CanceledError keeps the AWS SDK from retrying.
func (shutdownError) CanceledError() bool { return true }

// NonRetriable keeps the Azure SDK from retrying.
func (shutdownError) NonRetriable() {}

// MarkCertificateError returns an error that the SDKs do not retry if err is about a certificate that failed
// verification. It returns any other error unchanged.
func MarkCertificateError(err error) error {
	if store.IsCertificateError(err) {
		return permanentError{err}
	}
	return err
}

// permanentError is a failure that a retry cannot fix.
type permanentError struct{ error }

func (e permanentError) Unwrap() error { return e.error }

// RetryableError keeps the AWS SDK from retrying.
func (permanentError) RetryableError() bool { return false }

// NonRetriable keeps the Azure SDK from retrying.
func (permanentError) NonRetriable() {}

const warningInterval = 30 * time.Second

// requestWarning logs a recurring problem at most once per warningInterval.
type requestWarning struct {
	mu       sync.Mutex
	next     time.Time
	attempts int // affected so far
}

func (w *requestWarning) record(log zerolog.Logger, req *http.Request, message string) {
	w.mu.Lock()
	defer w.mu.Unlock()

	w.attempts++
	if now := time.Now(); !now.Before(w.next) {
		w.next = now.Add(warningInterval)
		log.Warn().Str("host", req.URL.Host).Str("method", req.Method).Int("attempts", w.attempts).Msg(message)
	}
}
