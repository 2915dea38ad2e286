// Package transport limits the HTTP requests to object stores and abandons stalled attempts.
//
// It works below the retry loops of the SDKs, so that every attempt counts and a backoff holds no slot. Only a
// request's context passes through an SDK, so the context carries the state of that one request.
package transport

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"sync"
	"time"

	"golang.org/x/time/rate"

	"compactor/internal/store"
	"compactor/internal/textfile"
)

// Pool holds the connections and limits that its clients share. It is safe for concurrent use.
type Pool struct {
	Server Server // of the latest response to any client

	opts     store.Options
	direct   *http.Transport
	proxied  sync.Map // proxy URL to *http.Transport
	limiter  *rate.Limiter
	inFlight *inFlightLimit
	stalls   *stallPolicy
	meter    *meter

	stallWarning, throttleWarning requestWarning
}

// NewPool returns a Pool for options that have their defaults.
func NewPool(o store.Options) (*Pool, error) {
	transport, err := New(o.S3.CACert)
	if err != nil {
		return nil, err
	}

	bandwidth := newBandwidthLimiter(o.BytesPerSecond)
	counts := new(meter)
	dial := transport.DialContext
	transport.DialContext = func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := dial(ctx, network, addr)
		if err != nil {
			return nil, err
		}
		return throttle(meteredConn{Conn: conn, meter: counts}, bandwidth), nil
	}
	transport.DisableCompression = true // The objects are compressed already.

	return &Pool{
		opts: o, direct: transport, meter: counts,
		limiter: newRequestLimiter(o.RequestsPerSecond), inFlight: newInFlightLimit(o.MaxRequests), stalls: newStallPolicy(o),
	}, nil
}

// HTTP returns a client for p's connections, without the limits on requests and without a timeout. If proxy is
// nil, the environment selects the proxy.
func (p *Pool) HTTP(proxy *url.URL) *http.Client {
	connections := p.direct
	if proxy != nil {
		connections = p.direct.Clone()
		connections.Proxy = http.ProxyURL(proxy)
		shared, _ := p.proxied.LoadOrStore(proxy.String(), connections)
		connections = shared.(*http.Transport)
	}
	// The SDK handles redirects. Following one here would send the signature to the wrong host.
	return &http.Client{Transport: connections, CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }}
}

// Limit returns a client that sends requests through next, within p's limits.
func (p *Pool) Limit(next *http.Client) *Client { return &Client{pool: p, http: next} }

// LimitRequests lowers Options.MaxRequests to n, which must be positive. It never raises the limit.
func (p *Pool) LimitRequests(n int) { p.inFlight.lowerCeiling(n) }

// CloseIdle closes the idle connections.
func (p *Pool) CloseIdle() {
	p.direct.CloseIdleConnections()
	for _, connections := range p.proxied.Range {
		connections.(*http.Transport).CloseIdleConnections()
	}
}

// New returns an HTTP transport that trusts the system's certificates and, if caCert is not
// empty, the certificates in that PEM file.
func New(caCert string) (*http.Transport, error) {
	const connectTimeout, maxIdlePerHost = 10 * time.Second, 128
	roots, err := RootCAs(caCert)
	if err != nil {
		return nil, err
	}

	return &http.Transport{
		Proxy: http.ProxyFromEnvironment, DialContext: (&net.Dialer{Timeout: connectTimeout, KeepAlive: 30 * time.Second}).DialContext,
		TLSClientConfig: &tls.Config{MinVersion: tls.VersionTLS12, RootCAs: roots}, TLSHandshakeTimeout: connectTimeout,
		MaxIdleConns: 2 * maxIdlePerHost, MaxIdleConnsPerHost: maxIdlePerHost, IdleConnTimeout: 50 * time.Second,
	}, nil
}

// RootCAs returns the system's certificates and those in the PEM file caCert. If caCert is empty, it returns
// nil, for which crypto/tls uses the system's.
func RootCAs(caCert string) (*x509.CertPool, error) {
	if caCert == "" {
		return nil, nil //nolint:nilnil // A nil pool selects the default.
	}

	pem, err := textfile.Read(caCert)
	if err != nil {
		return nil, fmt.Errorf("read CA certificates: %w", err)
	}
	roots, err := x509.SystemCertPool()
	if err != nil {
		roots = x509.NewCertPool()
	}
	if !roots.AppendCertsFromPEM(pem) {
		return nil, fmt.Errorf("read CA certificates %s: no PEM certificate found", caCert)
	}
	return roots, nil
}
