package store

import (
	"context"
	"fmt"
	"net/http"
	"net/url"
	"slices"
)

const propProxyURI = "s3.proxy-uri"

type proxyKey struct{}

// withProxy returns a client that uses the proxy at uri, or client itself if uri is empty. The proxy
// travels in the request's context, so that all clients of a Store share one connection pool.
func withProxy(client *http.Client, uri string) (*http.Client, error) {
	if uri == "" {
		return client, nil
	}
	proxy, err := url.Parse(uri)
	if err != nil || proxy.Host == "" || !slices.Contains([]string{"http", "https"}, proxy.Scheme) {
		return nil, fmt.Errorf("invalid catalog property %s: use a URL such as http://proxy:3128", propProxyURI) // uri may contain a password.
	}

	proxied := *client
	proxied.Transport = proxyTransport{next: client.Transport, proxy: proxy}
	return &proxied, nil
}

type proxyTransport struct {
	next  http.RoundTripper
	proxy *url.URL
}

func (t proxyTransport) RoundTrip(req *http.Request) (*http.Response, error) {
	ctx := context.WithValue(req.Context(), proxyKey{}, t.proxy)
	return t.next.RoundTrip(req.WithContext(ctx)) //nolint:wrapcheck // A wrapper passes errors through.
}

// selectProxy returns the proxy that withProxy chose, or else the one in the environment.
func selectProxy(req *http.Request) (*url.URL, error) {
	if proxy, ok := req.Context().Value(proxyKey{}).(*url.URL); ok {
		return proxy, nil
	}
	return http.ProxyFromEnvironment(req) //nolint:wrapcheck // net/http names the request.
}
