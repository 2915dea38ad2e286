package rest

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"strings"

	icerest "github.com/apache/iceberg-go/catalog/rest"

	"compactor/internal/catalog"
	"compactor/internal/redact"
	"compactor/internal/store"
)

func (b *backend) Hint(err error) error {
	// iceberg-go preserves only the message of a failed token request, not the error's type.
	isTokenError := errors.Is(err, icerest.ErrOAuthError)
	tokenErrorContains := func(s string) bool { return isTokenError && strings.Contains(err.Error(), s) }

	switch {
	case errors.Is(err, errDowngrade), tokenErrorContains(errDowngrade.Error()):
		return catalog.WithHint(err, hintDowngrade)
	case errors.Is(err, errGoogleToken), errors.Is(err, icerest.ErrUnauthorized) && usesGoogleAuth(b.settings):
		return catalog.WithHint(err, hintGoogleCredentials)
	case store.CannotConnect(err), tokenErrorContains("dial tcp"):
		return b.withUnreachableHint(err, catalog.HintUnreachable)
	case errors.Is(err, context.DeadlineExceeded), tokenErrorContains(context.DeadlineExceeded.Error()),
		tokenErrorContains("Client.Timeout exceeded"): // net/http's message while awaiting headers
		return b.withUnreachableHint(err, catalog.HintTimeout)
	case tokenErrorContains(tokenServerFailure):
		return catalog.WithUnreachableHint(err, "try again later, or check the token server (catalog.oauth2_server_uri)")
	case isTokenError:
		return catalog.WithHint(err, "no token was granted: check catalog.credential, catalog.scope and catalog.oauth2_server_uri; "+
			"catalog.uri is the part before /v1, often with a path such as /catalog")
	case errors.Is(err, icerest.ErrUnauthorized), errors.Is(err, icerest.ErrAuthorizationExpired):
		return catalog.WithHint(err, "the catalog does not accept the credentials: check catalog.credential or catalog.token")
	case isVendingRejected(err):
		return catalog.WithHint(err, "the catalog vends no credentials to this job: remove header.X-Iceberg-Access-Delegation from catalog.properties, "+
			"and set credentials in storage or in the environment")
	case errors.Is(err, icerest.ErrForbidden):
		return catalog.WithHint(err, "the catalog denied permission: check the role's privileges")
	case errors.Is(err, icerest.ErrBadRequest) && b.client == nil: // Once connected, these settings are right.
		return catalog.WithHint(err, "check catalog.warehouse, and that catalog.uri is an Iceberg REST catalog and not another service, such as the object store")
	case errors.Is(err, errNoCatalog):
		return catalog.WithHint(err, "check catalog.warehouse, and catalog.uri: it is the part before /v1, often with a path such as /catalog")
	}
	return nil
}

// withUnreachableHint adds hint to the error of a catalog that does not respond. It replaces the hint if
// the server at catalog.uri has directed the client to another address.
func (b *backend) withUnreachableHint(err error, hint string) error {
	if uri := b.transport.overrideURI.Load(); uri != nil && strings.TrimRight(*uri, "/") != strings.TrimRight(b.settings.URI, "/") {
		hint = fmt.Sprintf("the catalog responded at %s and gave %s as its address (the uri override in its configuration): "+
			"check that this address is reachable, or correct the server's base URI", redact.Address(b.settings.URI), redact.Address(*uri))
	}
	return catalog.WithUnreachableHint(err, hint)
}

// trimRequestURL returns the cause of a failed request to the catalog at uri, for callers that
// already report that address. Other errors are returned unchanged.
func trimRequestURL(err error, uri string) error {
	request, ok := errors.AsType[*url.Error](err)
	if !ok || errors.Is(err, icerest.ErrOAuthError) || !strings.HasPrefix(request.URL, strings.TrimRight(uri, "/")+"/v1/") {
		return err
	}
	return request.Err
}
