package rest

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"strings"

	icerest "github.com/apache/iceberg-go/catalog/rest"

	"compactor/internal/catalog"
	"compactor/internal/catalog/httpapi"
	"compactor/internal/redact"
	"compactor/internal/store"
)

func (b *backend) Advise(err error) error {
	switch {
	case errors.Is(err, errDowngrade):
		return catalog.WithAdvice(err, downgradeAdvice)
	case httpapi.RejectsClientCert(err):
		return catalog.WithAdvice(err, httpapi.ClientCertAdvice)
	case errors.Is(err, errGoogleToken), errors.Is(err, icerest.ErrUnauthorized) && usesGoogleAuth(b.settings):
		return catalog.WithAdvice(err, googleCredentialsAdvice)
	case store.CannotConnect(err):
		return b.withUnreachableAdvice(err, catalog.UnreachableAdvice)
	case errors.Is(err, context.DeadlineExceeded):
		return b.withUnreachableAdvice(err, catalog.TimeoutAdvice)
	case errors.Is(err, icerest.ErrOAuthError) && catalog.IsUnavailable(err):
		return catalog.WithUnreachableAdvice(err, "try again later, or check the token server (catalog.oauth2_server_uri)")
	case errors.Is(err, icerest.ErrOAuthError):
		return catalog.WithAdvice(err, "no token was granted: check catalog.credential, catalog.scope and catalog.oauth2_server_uri; "+
			"catalog.uri is the part before /v1, often with a path such as /catalog")
	case errors.Is(err, icerest.ErrUnauthorized), errors.Is(err, icerest.ErrAuthorizationExpired):
		return catalog.WithAdvice(err, "the catalog does not accept the credentials: check catalog.credential or catalog.token")
	case isVendingRejected(err):
		return catalog.WithAdvice(err, "the catalog vends no credentials to this job: remove header.X-Iceberg-Access-Delegation from catalog.properties, "+
			"and set credentials in storage or in the environment")
	case errors.Is(err, icerest.ErrForbidden):
		return catalog.WithAdvice(err, "the catalog denied permission: check the role's privileges")
	case errors.Is(err, icerest.ErrBadRequest) && b.client == nil: // Once connected, these settings are right.
		return catalog.WithAdvice(err, "check catalog.warehouse, and that catalog.uri is an Iceberg REST catalog and not another service, such as the object store")
	case errors.Is(err, errNoCatalog):
		return catalog.WithAdvice(err, "check catalog.warehouse, and catalog.uri: it is the part before /v1, often with a path such as /catalog")
	}
	return nil
}

// withUnreachableAdvice adds advice to the error of a catalog that does not respond. It replaces the advice if
// the server at catalog.uri has directed the client to another address.
func (b *backend) withUnreachableAdvice(err error, advice string) error {
	if uri := b.server.Overrides["uri"]; uri != "" && strings.TrimRight(uri, "/") != strings.TrimRight(b.settings.URI, "/") {
		advice = fmt.Sprintf("the catalog responded at %s and gave %s as its address (the uri override in its configuration): "+
			"check that this address is reachable, or correct the server's base URI", redact.Address(b.settings.URI), redact.Address(uri))
	}
	return catalog.WithUnreachableAdvice(err, advice)
}

// trimRequestURL returns the cause of a failed request to the catalog at uri, for callers that
// already report that address. Other errors are returned unchanged.
func trimRequestURL(err error, uri string) error {
	request, ok := errors.AsType[*url.Error](err)
	if !ok || !strings.HasPrefix(request.URL, strings.TrimRight(uri, "/")+"/v1/") {
		return err
	}
	return request.Err
}
