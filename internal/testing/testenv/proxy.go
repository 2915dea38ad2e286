package testenv

import (
	"bytes"
	"compress/gzip"
	"context"
	"errors"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"
)

// Proxy is a fault-injecting HTTP proxy for one server, such as a catalog or an object store. It
// preserves the Host header, which S3 signatures cover. Without rules, it only forwards and records
// requests.
type Proxy struct {
	// URL is the base URL for clients, without a trailing slash.
	URL string

	target    *url.URL
	transport *http.Transport
	ctx       context.Context // Canceled at shutdown to drop held requests.
	mu        sync.Mutex
	rules     []*activeRule
	requests  []*Request
}

// Request records a proxied request. It is created when the request arrives.
type Request struct {
	Method string
	Path   string
	Query  url.Values
	Header http.Header
	// Status is the status sent to the client, or 0 if no response has been sent.
	Status int
	// Forwarded reports whether the request was sent to the server. ServerStatus is the status that
	// the server returned.
	Forwarded    bool
	ServerStatus int
	// BodyBytes and ResponseBytes are the sizes of the request and response bodies on the wire.
	BodyBytes     int64
	ResponseBytes int64
	// Body is the request's body when it is JSON or was read by a rule.
	Body []byte
	At   time.Time
}

// NewProxy starts a proxy for the base URL target. When the test ends, the proxy stops and drops
// any held requests.
func NewProxy(tb testing.TB, target string) *Proxy {
	tb.Helper()
	parsed, err := url.Parse(target)
	if err != nil || parsed.Host == "" {
		tb.Fatalf("start proxy: bad target %q: %v", target, err)
	}

	ctx, cancel := context.WithCancel(context.Background())
	p := &Proxy{
		target: parsed, ctx: ctx,
		// Transparent decompression would invalidate the response's length and checksum.
		transport: &http.Transport{DisableCompression: true, MaxIdleConnsPerHost: 64, ExpectContinueTimeout: time.Second},
	}

	server := httptest.NewServer(p)
	p.URL = server.URL
	tb.Cleanup(func() {
		cancel()
		server.CloseClientConnections()
		server.Close()
		p.transport.CloseIdleConnections()
	})
	return p
}

// Handle adds a rule. Each request is handled by the first matching rule that has uses left.
func (p *Proxy) Handle(rule Rule) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.rules = append(p.rules, &activeRule{Rule: rule})
}

// ClearRules removes all rules; requests that a rule holds stay held.
func (p *Proxy) ClearRules() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.rules = nil
}

// Requests returns the recorded requests in order of arrival.
func (p *Proxy) Requests() []Request {
	p.mu.Lock()
	defer p.mu.Unlock()
	list := make([]Request, len(p.requests))
	for i, r := range p.requests {
		list[i] = *r
	}
	return list
}

// Count returns how many requests satisfy the condition.
func (p *Proxy) Count(condition func(Request) bool) int {
	n := 0
	for _, r := range p.Requests() {
		if condition(r) {
			n++
		}
	}
	return n
}

// ResetRequests discards the recorded requests.
func (p *Proxy) ResetRequests() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.requests = nil
}

// ServeHTTP records a request and applies the matching rule, if any.
func (p *Proxy) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	record := &Request{
		Method: r.Method, Path: r.URL.Path, Query: r.URL.Query(), Header: r.Header.Clone(), At: time.Now(),
	}
	p.mu.Lock()
	p.requests = append(p.requests, record)
	p.mu.Unlock()

	x := &exchange{proxy: p, w: w, r: r, record: record}
	if strings.Contains(r.Header.Get("Content-Type"), "json") && !x.bufferBody() {
		return
	}

	rule := p.matchRule(x)
	if rule == nil {
		Forward().serve(x, nil)
		return
	}

	if rule.Before != nil {
		if !x.bufferBody() {
			return
		}
		rule.Before(r)
		x.rewind()
	}
	rule.Action.serve(x, rule.OnForwarded)
}

// matchRule returns the rule for a request, or nil, and consumes one of its uses. Match functions
// run without the lock because they may call the proxy.
func (p *Proxy) matchRule(x *exchange) *activeRule {
	p.mu.Lock()
	rules := append([]*activeRule(nil), p.rules...)
	p.mu.Unlock()

	for _, rule := range rules {
		if rule.Match != nil && !rule.Match(x.r) {
			continue
		}
		p.mu.Lock()
		usable := rule.Times == 0 || rule.used < rule.Times
		if usable {
			rule.used++
		}
		p.mu.Unlock()
		if usable {
			return rule
		}
	}
	return nil
}

// update changes a record under the proxy's lock.
func (p *Proxy) update(change func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	change()
}

// exchange holds the state of one request and its response.
type exchange struct {
	proxy  *Proxy
	w      http.ResponseWriter
	r      *http.Request
	record *Request
	body   []byte // Set by bufferBody.
}

// bufferBody reads the request body into memory so that it can be both inspected and forwarded. It
// returns false if the client disconnected.
func (e *exchange) bufferBody() bool {
	if e.body != nil {
		return true
	}

	body, err := io.ReadAll(e.r.Body)
	if err != nil {
		return false
	}
	if body == nil {
		body = []byte{}
	}

	e.body = body
	e.proxy.update(func() { e.record.Body, e.record.BodyBytes = body, int64(len(body)) })
	e.rewind()
	return true
}

func (e *exchange) rewind() { e.r.Body = io.NopCloser(bytes.NewReader(e.body)) }

// forward streams the request to the server and the response to the client. If rewrite is non-nil,
// the response is buffered and passed through it. Any failure closes the client's connection, as it
// would without the proxy. So does a rewritten status of 0.
func (e *exchange) forward(onForwarded func(*http.Request, int), rewrite func(status int, header http.Header, body []byte) (int, []byte)) {
	in := e.r
	if e.body != nil {
		e.rewind()
		// The request is complete, so deliver it even if the client cancels.
		in = in.WithContext(context.WithValue(e.proxy.ctx, http.ServerContextKey, in.Context().Value(http.ServerContextKey)))
	} else {
		in.Body = &countingBody{ReadCloser: in.Body, proxy: e.proxy, total: &e.record.BodyBytes}
	}
	e.proxy.update(func() { e.record.Forwarded = true })

	modifyResponse := func(response *http.Response) (err error) {
		e.proxy.update(func() { e.record.ServerStatus = response.StatusCode })
		var body []byte
		if rewrite != nil {
			if body, err = readDecompressed(response); err != nil {
				return err
			}
		}
		if onForwarded != nil {
			onForwarded(e.r, response.StatusCode)
		}

		if rewrite != nil {
			response.StatusCode, body = rewrite(response.StatusCode, response.Header, body)
			if response.StatusCode == 0 {
				return errHangUp
			}
			response.Body = io.NopCloser(bytes.NewReader(body))
			if e.r.Method != http.MethodHead {
				response.Header.Set("Content-Length", strconv.Itoa(len(body)))
			}
		}

		e.proxy.update(func() { e.record.Status = response.StatusCode })
		response.Body = &countingBody{ReadCloser: response.Body, proxy: e.proxy, total: &e.record.ResponseBytes}
		return nil
	}

	forwarder := httputil.ReverseProxy{
		Transport: e.proxy.transport, ModifyResponse: modifyResponse,
		Rewrite: func(r *httputil.ProxyRequest) {
			r.SetURL(e.proxy.target)
			r.Out.Host, r.Out.URL.RawQuery = r.In.Host, r.In.URL.RawQuery
		},
		ErrorHandler: func(http.ResponseWriter, *http.Request, error) { e.hangUp() },
		ErrorLog:     log.New(io.Discard, "", 0),
	}
	forwarder.ServeHTTP(e.w, in)
}

var errHangUp = errors.New("connection closed without a response")

// countingBody counts the bytes that are read from it, under the proxy's lock.
type countingBody struct {
	io.ReadCloser

	proxy *Proxy
	total *int64
	atEOF bool
}

func (b *countingBody) Read(buffer []byte) (int, error) {
	// The transport reads once more after sending a request's body. If the response has started by
	// then, net/http has closed the body, and the resulting error would cut the response short.
	if b.atEOF {
		return 0, io.EOF
	}

	n, err := b.ReadCloser.Read(buffer)
	b.atEOF = errors.Is(err, io.EOF)
	b.proxy.update(func() { *b.total += int64(n) })
	return n, err
}

// readDecompressed reads a response body and removes any gzip encoding.
func readDecompressed(response *http.Response) ([]byte, error) {
	if response.Header.Get("Content-Encoding") != "gzip" || response.Request.Method == http.MethodHead {
		return io.ReadAll(response.Body)
	}

	response.Header.Del("Content-Encoding")
	plain, err := gzip.NewReader(response.Body)
	if err != nil {
		return nil, err
	}
	return io.ReadAll(plain)
}

func (e *exchange) hangUp() {
	conn, _, err := http.NewResponseController(e.w).Hijack()
	if err == nil {
		_ = conn.Close() // The client may have disconnected.
	}
}

// hold waits for gate and then calls resume. As on a slow network, the client can no longer cancel
// the request. It is dropped only if the proxy shuts down.
func (e *exchange) hold(gate <-chan time.Time, resume func()) {
	if !e.bufferBody() {
		return
	}
	select {
	case <-gate:
		resume()
	case <-e.proxy.ctx.Done():
		e.hangUp()
	}
}
