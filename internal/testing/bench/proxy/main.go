//go:build bench

// Command proxy makes a local S3 server behave like a remote one. It prints its URL, and serves until
// its standard input is closed. For each line of input, it prints its counters as JSON. If the
// line is a duration, it first makes all existing objects appear that much older.
//
// It shares the CPUs with the measured program, so unlike testenv's proxy it keeps no request log.
package main

import (
	"bufio"
	"encoding/json"
	"flag"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"os"
	"sync"
	"sync/atomic"
	"time"
)

const slowDown = `<Error><Code>SlowDown</Code><Message>Please reduce your request rate.</Message></Error>`

type proxy struct {
	upstream   http.Handler
	latency    time.Duration
	limit      int64
	stallEvery int64
	bandwidth  int64
	clock      clock

	requests atomic.Int64
	faults   atomic.Int64
	bytes    atomic.Int64 // of response bodies, as far as they were forwarded
	admitted atomic.Int64 // requests in flight that count toward the limit
	busy     atomic.Int64 // total duration of all requests, in nanoseconds
}

func main() {
	var p proxy
	host := flag.String("upstream", "", "host and port of the S3 server")
	flag.DurationVar(&p.latency, "latency", 30*time.Millisecond, "delay of each request")
	flag.Int64Var(&p.limit, "limit", 0, "respond with 503 SlowDown above this many concurrent requests")
	flag.Int64Var(&p.stallEvery, "stall-every", 0, "never respond to one in this many requests")
	flag.Int64Var(&p.bandwidth, "bandwidth", 0, "bytes per second of each request and response")
	flag.Parse()

	p.upstream = &httputil.ReverseProxy{
		// The Host header is signed, so only the URL changes.
		Rewrite:    func(r *httputil.ProxyRequest) { r.Out.URL.Scheme, r.Out.URL.Host = "http", *host },
		Transport:  &http.Transport{MaxIdleConnsPerHost: 1024, DisableCompression: true},
		BufferPool: &bufferPool{},
		ErrorLog:   log.New(io.Discard, "", 0), // Clients may cancel requests.
		ModifyResponse: func(r *http.Response) error {
			r.Body = countedBody{ReadCloser: p.pace(r.Body), bytes: &p.bytes}
			return p.clock.ageResponse(r)
		},
	}
	server := httptest.NewServer(&p)
	_, _ = fmt.Fprintln(os.Stdout, server.URL)

	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		if by, err := time.ParseDuration(lines.Text()); err == nil {
			p.clock.advance(by)
		}
		counters := map[string]any{
			"requests": p.requests.Load(), "faults": p.faults.Load(), "bytes": p.bytes.Load(), "busy": time.Duration(p.busy.Load()).Seconds(),
		}
		if err := json.NewEncoder(os.Stdout).Encode(counters); err != nil {
			log.Fatal(err)
		}
	}
	server.Close()
}

func (p *proxy) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	start := time.Now()
	defer func() { p.busy.Add(int64(time.Since(start))) }()

	if n := p.requests.Add(1); p.stallEvery > 0 && n%p.stallEvery == 0 {
		p.faults.Add(1)
		_, _ = io.Copy(io.Discard, r.Body) // The server notices a disconnect only after the body is read.
		<-r.Context().Done()
		return
	}

	if n := p.admitted.Add(1); p.limit > 0 && n > p.limit {
		p.admitted.Add(-1)
		p.faults.Add(1)
		_, _ = io.Copy(io.Discard, r.Body)
		<-time.After(p.latency)
		http.Error(w, slowDown, http.StatusServiceUnavailable)
		return
	}
	defer p.admitted.Add(-1)

	<-time.After(p.latency)
	r.Body = p.pace(r.Body)
	p.upstream.ServeHTTP(w, r)
}

// pace limits a body to the bandwidth, if there is one.
func (p *proxy) pace(body io.ReadCloser) io.ReadCloser {
	if p.bandwidth == 0 {
		return body
	}
	return pacedBody{ReadCloser: body, bandwidth: p.bandwidth}
}

type pacedBody struct {
	io.ReadCloser
	bandwidth int64
}

func (b pacedBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	<-time.After(time.Duration(int64(n) * int64(time.Second) / b.bandwidth))
	return n, err
}

type countedBody struct {
	io.ReadCloser
	bytes *atomic.Int64
}

func (b countedBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	b.bytes.Add(int64(n))
	return n, err
}

type buffer [32 << 10]byte

// bufferPool saves an allocation for each response.
type bufferPool struct{ pool sync.Pool }

func (p *bufferPool) Get() []byte {
	if b, ok := p.pool.Get().(*buffer); ok {
		return b[:]
	}
	return new(buffer)[:]
}

func (p *bufferPool) Put(b []byte) { p.pool.Put((*buffer)(b)) }
