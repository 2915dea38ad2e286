package catalog

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/url"
	"strings"
	"time"

	icecat "github.com/apache/iceberg-go/catalog"
	"github.com/apache/iceberg-go/catalog/rest"
	icebergio "github.com/apache/iceberg-go/io"
	"github.com/apache/iceberg-go/table"
	"github.com/dustin/go-humanize/english"

	"compactor/internal/iceberg/tablename"
	"compactor/internal/redact"
)

// annotateError adds a hint to err and redacts secrets. If ctx is done, the result also wraps its
// cause. An explicit cancellation gets no hint.
func (c *Catalog) annotateError(ctx context.Context, err error) error {
	cause := context.Cause(ctx)
	if cause == nil || errors.Is(ctx.Err(), context.DeadlineExceeded) {
		err = c.addHint(err)
	}
	err = redact.Error(err, c.settings.URI, c.settings.OAuth2ServerURI)
	if cause == nil || errors.Is(err, cause) {
		return err
	}
	return fmt.Errorf("%w (%w)", cause, err)
}

// trimRequestURL returns the cause of a failed request to the catalog at uri, for callers that
// already report that address. Other errors are returned unchanged.
func trimRequestURL(err error, uri string) error {
	request, ok := errors.AsType[*url.Error](err)
	if !ok || errors.Is(err, rest.ErrOAuthError) || !strings.HasPrefix(request.URL, strings.TrimRight(uri, "/")+"/v1/") {
		return err
	}
	return request.Err
}

// hintError is an error with advice for the operator.
type hintError struct {
	err         error
	hint        string
	unreachable bool // the catalog did not respond; a retry may succeed
}

func (h *hintError) Error() string     { return h.err.Error() + "; " + h.hint }
func (h *hintError) Unwrap() error     { return h.err }
func (h *hintError) Hint() string      { return h.hint }
func (h *hintError) Unreachable() bool { return h.unreachable }

// addHint wraps err in a hintError if it is a recognized failure.
func (c *Catalog) addHint(err error) error {
	if c.isStorageError(err) {
		return err // The store adds its own hints.
	}

	var op *net.OpError
	var dns *net.DNSError
	// iceberg-go preserves only the message of a failed token request, not the error's type.
	isTokenError := errors.Is(err, rest.ErrOAuthError)
	tokenErrorContains := func(s string) bool { return isTokenError && strings.Contains(err.Error(), s) }

	h := &hintError{err: err}
	switch {
	case errors.Is(err, errDowngrade), tokenErrorContains(errDowngrade.Error()):
		h.hint = hintDowngrade
	case postgresHint(err) != "":
		h.hint = postgresHint(err)
	case errors.Is(err, errGoogleToken), errors.Is(err, rest.ErrUnauthorized) && c.settings.usesGoogleAuth():
		h.hint = hintGoogleCredentials
	case errors.As(err, &dns), errors.As(err, &op) && op.Op == "dial", tokenErrorContains("dial tcp"):
		h.hint, h.unreachable = c.unreachableHint("cannot be reached: check catalog.uri and the network"), true
	case errors.Is(err, context.DeadlineExceeded), tokenErrorContains(context.DeadlineExceeded.Error()),
		tokenErrorContains("Client.Timeout exceeded"): // net/http's message while awaiting headers
		h.hint, h.unreachable = c.unreachableHint("did not respond in time (catalog.timeout)"), true
	case tokenErrorContains(tokenServerFailure):
		h.hint, h.unreachable = "try again later, or check the token server (catalog.oauth2_server_uri)", true
	case isTokenError:
		h.hint = "no token was granted: check catalog.credential, catalog.scope and catalog.oauth2_server_uri; " +
			"catalog.uri is the part before /v1, often with a path such as /catalog"
	case errors.Is(err, rest.ErrUnauthorized), errors.Is(err, rest.ErrAuthorizationExpired):
		h.hint = "the catalog does not accept the credentials: check catalog.credential or catalog.token"
	case errors.Is(err, rest.ErrForbidden):
		h.hint = "the catalog denied permission: check the role's privileges"
	case errors.Is(err, rest.ErrBadRequest):
		h.hint = "check catalog.warehouse, and that catalog.uri is an Iceberg REST catalog and not another service, such as the object store"
	case errors.Is(err, icebergio.ErrIOSchemeNotFound):
		h.hint = "HDFS and other Hadoop file systems are not supported: move the table to S3, Azure or Google Cloud Storage, or exclude it"
	case errors.Is(err, errNoCatalog):
		h.hint = "check catalog.warehouse, and catalog.uri: it is the part before /v1, often with a path such as /catalog"
	default:
		return err
	}
	return h
}

// isStorageError reports whether err is a failure to connect to the object store. Only a REST catalog
// loads tables without it.
func (c *Catalog) isStorageError(err error) bool {
	file, isFileError := errors.AsType[*fs.PathError](err)
	_, isNetworkError := errors.AsType[*net.OpError](err)
	return c.settings.Type != TypeREST && isFileError && isNetworkError && strings.Contains(file.Path, "://")
}

// unreachableHint returns the hint for a catalog that does not respond. The server at catalog.uri may
// have directed the client to another address that is unreachable from this machine.
func (c *Catalog) unreachableHint(problem string) string {
	if c.transport != nil {
		if uri := c.transport.overrideURI.Load(); uri != nil && strings.TrimRight(*uri, "/") != strings.TrimRight(c.settings.URI, "/") {
			return fmt.Sprintf("the catalog responded at %s and gave %s as its address (the uri override in its configuration): "+
				"check that this address is reachable, or correct the server's base URI", redact.Address(c.settings.URI), redact.Address(*uri))
		}
	}
	return "the catalog " + problem
}

// Limits on the search for similar names.
const (
	maxSuggestionCandidates = 5000
	suggestionTimeout       = 5 * time.Second
	maxSuggestions          = 3
)

// annotateLoadError is like annotateError, but suggests similar names if the table is missing.
func (c *Catalog) annotateLoadError(ctx context.Context, ident table.Identifier, err error) error {
	if c.settings.Type != TypeREST && errors.Is(err, context.DeadlineExceeded) {
		return fmt.Errorf("%w; loading a table also reads from the object store, so check its endpoint too", c.annotateError(ctx, err))
	}

	notFound := errors.Is(err, icecat.ErrNoSuchTable) || errors.Is(err, icecat.ErrNoSuchNamespace)
	if !notFound || len(ident) < 2 {
		return c.annotateError(ctx, err)
	}

	// The SQL catalog repeats the table name, which the caller already reports.
	if err.Error() == fmt.Sprintf("%v: %v", icecat.ErrNoSuchTable, ident) {
		err = icecat.ErrNoSuchTable
	}

	ctx, cancel := context.WithTimeout(ctx, suggestionTimeout)
	defer cancel()
	ns, name := ident[:len(ident)-1], ident[len(ident)-1]
	var names []string
	for id, lerr := range c.ListTables(ctx, ns) {
		if lerr != nil || len(names) == maxSuggestionCandidates {
			break
		}
		names = append(names, id[len(id)-1])
	}
	if len(names) == 0 {
		return c.addNamespaceHint(ctx, ns, err)
	}

	hint := english.Plural(len(names), "table", "") + " and none with a similar name"
	if similar := tablename.Similar(name, names, maxSuggestions); len(similar) > 0 {
		for i := range similar {
			similar[i] = tablename.String(similar[i : i+1])
		}
		hint = strings.Join(similar, ", ")
	}
	return &hintError{err: err, hint: fmt.Sprintf("namespace %s has %s", tablename.String(ns), hint)}
}

// addNamespaceHint adds a hint that ns is empty or does not exist.
func (c *Catalog) addNamespaceHint(ctx context.Context, ns table.Identifier, err error) error {
	all, lerr := c.ListNamespaces(ctx, nil)
	if lerr != nil {
		return err
	}

	names := make([]string, 0, len(all))
	want := tablename.String(ns)
	for _, n := range all {
		if tablename.String(n) == want {
			return &hintError{err: err, hint: fmt.Sprintf("namespace %s has no tables", want)}
		}
		names = append(names, tablename.String(n))
	}

	hint := fmt.Sprintf("there is no namespace %s", want)
	if similar := tablename.Similar(want, names, maxSuggestions); len(similar) > 0 {
		hint += " (did you mean " + strings.Join(similar, ", ") + "?)"
	}
	return &hintError{err: err, hint: hint}
}
