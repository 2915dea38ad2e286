// Package httpapi sends the requests of catalogs that are reached over HTTP. It bounds each response in
// time and size, removes secrets from errors, and sends a commit at most once. Every form of throttling reaches the
// caller as status 429.
package httpapi

import (
	"context"
	"errors"
	"io"
	"net/http"
	"net/http/httptrace"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"compactor/internal/catalog"
	"compactor/internal/store"
	"compactor/internal/store/transport"
)

// timeoutMargin makes a request time out later than the call that sent it, because the call's error
// is more informative.
const timeoutMargin = time.Second

// Client sends each request once, with a timeout that includes reading the body. A commit uses a new
// HTTP/1.1 connection, because net/http silently retries requests only on reused connections. It is safe
// for concurrent use.
type Client struct {
	pooled  *http.Transport
	commit  *http.Transport
	timeout time.Duration
	prepare Prepare
	secrets []string // removed from error responses
	server  atomic.Pointer[catalog.Server]
	reached sync.Map // the hosts that have responded

	// lifetime is canceled by Close, which cancels all requests in flight.
	lifetime context.Context
	abort    context.CancelFunc
}

// Prepare returns the request to send in place of req, or an error if none may be sent.
type Prepare func(req *http.Request) (*http.Request, error)

// New returns a client for a catalog. prepare sees every request, and may be nil.
func New(s catalog.Settings, prepare Prepare) (*Client, error) {
	pooled, err := transport.New(s.CACert)
	if err == nil {
		err = presentClientCert(pooled.TLSClientConfig, s)
	}
	if err != nil {
		return nil, err
	}
	if prepare == nil {
		prepare = func(req *http.Request) (*http.Request, error) { return req, nil }
	}

	c := &Client{pooled: pooled, commit: pooled.Clone(), timeout: s.Timeout, prepare: prepare, secrets: secretsOf(s)}
	c.lifetime, c.abort = context.WithCancel(context.Background())
	c.pooled.ForceAttemptHTTP2 = true
	c.commit.DisableKeepAlives = true
	return c, nil
}

// Close cancels the requests in flight and closes the connections. It does nothing if the client is nil.
func (c *Client) Close() {
	if c == nil {
		return
	}
	c.abort()
	c.pooled.CloseIdleConnections()
	c.commit.CloseIdleConnections()
}

// Connections returns the client's connection pool, for requests that must bypass Prepare.
func (c *Client) Connections() http.RoundTripper { return c.pooled }

// Server describes the server that sent the latest response. It returns false before the first.
func (c *Client) Server() (catalog.Server, bool) {
	if s := c.server.Load(); s != nil {
		return *s, true
	}
	return catalog.Server{}, false
}

func (c *Client) recordServer(resp *http.Response) {
	s := catalog.Server{Name: resp.Header.Get("Server")}
	if at, err := http.ParseTime(resp.Header.Get("Date")); err == nil {
		s.ClockOffset = time.Until(at)
		s.HasClock = true
	}
	c.server.Store(&s)
}

// Send sends a request that is not a commit.
func (c *Client) Send(req *http.Request) (*http.Response, error) { return c.send(c.pooled, req) }

// SendCommit allows one request per commit attempt. It records whether the request may have been
// sent, and the response status. It also blocks redirects, which would resend the body.
func (c *Client) SendCommit(a *catalog.Attempt, req *http.Request) (*http.Response, error) {
	if a.Started.Swap(true) {
		return nil, errSecondRequest
	}

	trace := &httptrace.ClientTrace{GotConn: func(httptrace.GotConnInfo) { a.Sent.Store(true) }}
	req = req.WithContext(httptrace.WithClientTrace(req.Context(), trace))
	req.GetBody = nil // net/http cannot retry a request whose body it cannot rewind.

	resp, err := c.send(c.commit, req)
	if err == nil {
		a.Status.Store(int32(resp.StatusCode))
		a.RetryAfter.Store(int64(RetryAfter(resp.Header)))
	}
	return resp, err
}

// send sends a request with the client's timeout, which runs until the response body is
// closed. Most callers' contexts have an earlier deadline. Every request passes through here, including
// redirects and requests to token servers and remote signers.
func (c *Client) send(rt *http.Transport, req *http.Request) (*http.Response, error) {
	ctx, cancel := context.WithTimeout(req.Context(), c.timeout+timeoutMargin)
	stop := context.AfterFunc(c.lifetime, cancel) //nolint:contextcheck // Closing the client cancels its requests.
	cleanup := func() {
		stop()
		cancel()
	}

	req, err := c.prepare(req.WithContext(ctx))
	if err != nil {
		cleanup()
		return nil, err
	}

	resp, err := rt.RoundTrip(req)
	if err != nil {
		if ctx.Err() == nil && c.isOutage(req, err) {
			err = &catalog.UnavailableError{Err: err}
		}
		cleanup()
		return nil, err
	}

	c.reached.Store(req.URL.Host, true)
	c.recordServer(resp)
	resp.Body = &boundedBody{ReadCloser: resp.Body, cancel: cleanup}
	if resp.StatusCode < http.StatusBadRequest {
		return resp, nil
	}

	var body []byte
	if req.Method != http.MethodHead {
		body = c.normalizeErrorBody(req, resp)
	}
	if isThrottled(resp.Header, body) {
		resp.StatusCode = http.StatusTooManyRequests
	}
	return resp, nil
}

// isOutage reports whether a request without a response may succeed later. An address that has never responded is more
// likely mistyped than restarting, unless it accepts connections and closes them, as a proxy without a server does.
func (c *Client) isOutage(req *http.Request, err error) bool {
	_, hasResponded := c.reached.Load(req.URL.Host)
	return (hasResponded || errors.Is(err, io.EOF)) && !store.IsCertificateError(err) && !RejectsClientCert(err)
}

func isInterrupted(err error) bool {
	return errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded)
}

// IsTokenRequest reports whether req asks any server for an OAuth2 token. Only the OAuth2 library
// sends forms, and it parses error responses itself.
func IsTokenRequest(req *http.Request) bool {
	return strings.HasPrefix(req.Header.Get("Content-Type"), "application/x-www-form-urlencoded")
}

type attemptKey struct{}

// WithAttempt returns a context that carries a through a client library to its HTTP transport.
func WithAttempt(ctx context.Context, a *catalog.Attempt) context.Context {
	return context.WithValue(ctx, attemptKey{}, a)
}

// AttemptFrom returns the attempt that WithAttempt added to ctx, or nil.
func AttemptFrom(ctx context.Context) *catalog.Attempt {
	a, _ := ctx.Value(attemptKey{}).(*catalog.Attempt)
	return a
}

// errSecondRequest blocks any attempt to resend a commit.
var errSecondRequest = errors.New("blocked a second request for the same commit attempt")
