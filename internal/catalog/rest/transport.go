package rest

import (
	"errors"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/catalog"
	"compactor/internal/catalog/httpapi"
)

// transport is the http.RoundTripper of iceberg-go's client. It authenticates requests, corrects requests and
// responses, and marks the failures of an unavailable catalog.
type transport struct {
	http   *httpapi.Client
	signed bool // requests are signed with SigV4 and must not be modified
	// lastHeaders holds the headers of iceberg-go's latest request, which have no token.
	lastHeaders atomic.Pointer[http.Header]

	tls        tlsPolicy
	delegation delegationPolicy
	bearer     *bearer     // nil unless the catalog uses a token or client credentials
	google     *googleAuth // nil unless the catalog uses Google credentials
}

// prepare implements httpapi.Prepare. It also sees redirects, and requests to token servers and signers.
func (t *transport) prepare(req *http.Request) (*http.Request, error) {
	if err := t.tls.check(req.URL, httpapi.IsTokenRequest(req)); err != nil {
		return nil, err
	}
	return t.google.authorize(req)
}

// RoundTrip sends one request. The path and body of a signed request are sent unchanged.
func (t *transport) RoundTrip(req *http.Request) (*http.Response, error) {
	req, err := addOverwrite(req)
	if err == nil {
		req, err = t.delegation.apply(req)
	}
	if err != nil {
		return nil, err
	}

	// If escapeIdentifier changed the identifier, the body of a commit needs the original.
	a := httpapi.AttemptFrom(req.Context())
	var original table.Identifier
	if a != nil && !slices.Equal(escapeIdentifier(a.Ident), a.Ident) {
		original = a.Ident
	}
	switch {
	case t.signed && original != nil:
		return nil, errSignedName
	case t.signed && placeholder.MatchString(req.URL.EscapedPath()):
		return nil, errSignedNamespace
	case !t.signed:
		if req, err = fixRequest(req, original); err != nil {
			return nil, err
		}
	}

	t.lastHeaders.Store(&req.Header)
	if a != nil || (req.Method != http.MethodGet && req.Method != http.MethodHead) {
		return t.sendWrite(a, req)
	}

	resp, err := t.sendRead(req)
	if err != nil || req.Method == http.MethodHead {
		return resp, err
	}
	if !strings.HasSuffix(req.URL.Path, "/v1/config") {
		return checkNotFound(resp)
	}
	switch resp.StatusCode {
	case http.StatusOK:
		rewriteConfig(resp)
	case http.StatusNotFound:
		return nil, errors.Join(errNoCatalog, resp.Body.Close())
	}
	return resp, nil
}

// sender sends a request once, and returns a response whose body is in memory. It may modify the request's headers.
type sender func(*http.Request) (*http.Response, error)

// sendWithToken sends a copy of req with the current token, if there is one. hasNewToken is true if the catalog has
// rejected that token, and the next request gets another.
func (t *transport) sendWithToken(req *http.Request, send sender) (resp *http.Response, hasNewToken bool, _ error) {
	ctx := req.Context()
	req = req.Clone(ctx)
	if t.bearer == nil {
		resp, err := send(req)
		return resp, false, err
	}

	token, err := t.bearer.token(ctx)
	if err != nil {
		return nil, false, err
	}
	token.SetAuthHeader(req)
	resp, err = send(req)
	return resp, err == nil && rejectsToken(resp) && t.bearer.reject(ctx, token), err
}

// sendRenewing sends a request that changes nothing. If the catalog rejects the token, it sends the request once more
// with a new token.
func (t *transport) sendRenewing(req *http.Request, send sender) (*http.Response, error) {
	resp, hasNewToken, err := t.sendWithToken(req, send)
	if !hasNewToken {
		return resp, err
	}

	if req.GetBody != nil {
		req = req.Clone(req.Context())
		req.Body, _ = req.GetBody() // The body is in memory.
	}
	resp, _, err = t.sendWithToken(req, send)
	return resp, err
}

// sendWrite sends a request that changes the catalog, once. a is nil unless the request is a commit.
func (t *transport) sendWrite(a *catalog.Attempt, req *http.Request) (*http.Response, error) {
	resp, hasNewToken, err := t.sendWithToken(req, func(req *http.Request) (resp *http.Response, err error) {
		if a != nil {
			resp, err = t.http.SendCommit(a, req)
		} else {
			resp, err = t.http.Send(req)
		}
		if err == nil {
			_, err = bufferResponse(req, resp)
		}
		return resp, err
	})
	if err != nil {
		return nil, err
	}
	if a != nil {
		a.HasNewToken.Store(hasNewToken)
	}
	return checkNotFound(resp)
}

// sendRead sends a request that changes nothing, which may be for a page of a listing.
func (t *transport) sendRead(req *http.Request) (resp *http.Response, _ error) {
	fetch := func() (err error) {
		resp, err = t.sendRenewing(req, t.sendBuffered) //nolint:bodyclose // The caller closes it.
		return err
	}

	var err error
	if isRedirect := req.Response != nil; isRedirect { // It is for the same page.
		err = fetch()
	} else {
		err = catalog.FetchPage(req.Context(), req.URL.Query().Get("pageToken"), fetch)
	}
	if err != nil {
		return nil, err
	}
	return resp, nil
}

// sendBuffered is the sender of reads. It buffers the response, so that a truncated body counts as an outage.
func (t *transport) sendBuffered(req *http.Request) (*http.Response, error) {
	resp, err := t.http.Send(req)
	if err != nil {
		return nil, err
	}
	if load := headerLoadOf(req); load != nil && resp.StatusCode == http.StatusOK {
		return nil, readHeader(resp.Body, &load.header)
	}

	body, err := bufferResponse(req, resp)
	if err != nil {
		return nil, err
	}
	if err := checkAvailable(resp, body); err != nil {
		return nil, err
	}
	return resp, checkBadRequest(resp, body)
}

// errNoCatalog means that the server has no /v1/config endpoint for this URI and warehouse.
var errNoCatalog = errors.New("HTTP status 404 for the catalog's configuration")
