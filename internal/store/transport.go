package store

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net"
	"net/http"
	"os"
	"time"

	"golang.org/x/time/rate"
)

// NewTransport returns an HTTP transport that trusts the system's certificates and, if caCert is not
// empty, the certificates in that PEM file.
func NewTransport(caCert string) (*http.Transport, error) {
	const connectTimeout, maxIdlePerHost = 10 * time.Second, 128
	conf := &tls.Config{MinVersion: tls.VersionTLS12}
	if caCert != "" {
		pem, err := os.ReadFile(caCert)
		if err != nil {
			return nil, fmt.Errorf("read CA certificates: %w", err)
		}
		if conf.RootCAs, err = x509.SystemCertPool(); err != nil {
			conf.RootCAs = x509.NewCertPool()
		}
		if !conf.RootCAs.AppendCertsFromPEM(pem) {
			return nil, fmt.Errorf("read CA certificates %s: no PEM certificate found", caCert)
		}
	}

	return &http.Transport{
		Proxy: selectProxy, DialContext: (&net.Dialer{Timeout: connectTimeout, KeepAlive: 30 * time.Second}).DialContext,
		TLSClientConfig: conf, TLSHandshakeTimeout: connectTimeout,
		MaxIdleConns: 2 * maxIdlePerHost, MaxIdleConnsPerHost: maxIdlePerHost, IdleConnTimeout: 50 * time.Second,
	}, nil
}

// newHTTPClient returns the HTTP client of a Store. A connection fails if it makes no progress for
// o.StallTimeout, so that a stalled download or upload cannot block forever.
func newHTTPClient(o S3Options, bandwidth *rate.Limiter) (*http.Client, error) {
	transport, err := NewTransport(o.CACert)
	if err != nil {
		return nil, err
	}

	dial := transport.DialContext
	transport.DialContext = func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := dial(ctx, network, addr)
		if err != nil {
			return nil, err
		}
		return throttle(&stallConn{Conn: conn, timeout: o.StallTimeout}, bandwidth), nil
	}
	transport.DisableCompression = true // The objects are compressed already.

	return &http.Client{
		Transport: transport,
		// The SDK handles redirects. Following one here would send the signature to the wrong host.
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}, nil
}

// stallConn extends its deadline before every read and write. A write also extends the read
// deadline, because a read may have been pending since the connection became idle.
type stallConn struct {
	net.Conn
	timeout time.Duration
}

func (c *stallConn) Read(p []byte) (int, error) {
	if err := c.SetReadDeadline(time.Now().Add(c.timeout)); err != nil {
		return 0, err //nolint:wrapcheck // A wrapper passes errors through.
	}
	return c.Conn.Read(p) //nolint:wrapcheck // A wrapper passes errors through.
}

func (c *stallConn) Write(p []byte) (int, error) {
	if err := c.SetDeadline(time.Now().Add(c.timeout)); err != nil {
		return 0, err //nolint:wrapcheck // A wrapper passes errors through.
	}
	return c.Conn.Write(p) //nolint:wrapcheck // A wrapper passes errors through.
}
