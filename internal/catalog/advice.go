package catalog

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"strings"
	"time"

	icecat "github.com/apache/iceberg-go/catalog"
	icebergio "github.com/apache/iceberg-go/io"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/outcome"
	"compactor/internal/redact"
	"compactor/internal/store"
	"compactor/internal/tablename"
	"compactor/internal/textfmt"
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

// WithHint returns err with advice for the operator.
func WithHint(err error, hint string) error { return &hintError{err: err, hint: hint} }

// WithUnreachableHint is like WithHint for a catalog that did not respond, so that a retry may succeed.
func WithUnreachableHint(err error, hint string) error {
	return &hintError{err: err, hint: hint, unreachable: true}
}

// Hints for a catalog that does not respond.
const (
	HintUnreachable = "the catalog cannot be reached: check catalog.uri and the network"
	HintTimeout     = "the catalog did not respond in time (catalog.timeout)"
)

// addHint adds advice to err if it is a recognized failure.
func (c *Catalog) addHint(err error) error {
	if c.isStorageError(err) {
		return err // The store adds its own hints.
	}
	if c.kind.URI.IsHTTP && store.IsCertificateError(err) { // A database has its own TLS settings.
		return WithHint(err, store.CertificateHint(err))
	}
	if hinter, ok := c.backend.(Hinter); ok {
		if hinted := hinter.Hint(err); hinted != nil {
			return hinted
		}
	}

	switch {
	case store.CannotConnect(err):
		return WithUnreachableHint(err, HintUnreachable)
	case errors.Is(err, context.DeadlineExceeded):
		return WithUnreachableHint(err, HintTimeout)
	case errors.Is(err, icebergio.ErrIOSchemeNotFound):
		return WithHint(err, "HDFS and other Hadoop file systems are not supported: move the table to S3, Azure or Google Cloud Storage, or exclude it")
	}
	return err
}

// isStorageError reports whether err is a failure to connect to the object store. Only a metastore
// needs it to load tables.
func (c *Catalog) isStorageError(err error) bool {
	file, isFileError := errors.AsType[*fs.PathError](err)
	_, isNetworkError := errors.AsType[*net.OpError](err)
	cannotConnect := isNetworkError || store.IsCertificateError(err)
	return c.IsMetastore() && isFileError && cannotConnect && strings.Contains(file.Path, "://")
}

// Limits on the search for similar names.
const (
	maxSuggestionCandidates = 5000
	suggestionTimeout       = 5 * time.Second
	maxSuggestions          = 3
)

// ErrView reports that a name belongs to a view. It wraps iceberg-go's ErrNoSuchTable.
var ErrView = outcome.Mark(icecat.ErrNoSuchTable, errors.New("it is a view, which has no data files; name the tables that it reads"))

// annotateLoadError is like annotateError, but suggests similar names if the table is missing.
func (c *Catalog) annotateLoadError(ctx context.Context, ident table.Identifier, err error) error {
	if c.IsMetastore() && errors.Is(err, context.DeadlineExceeded) {
		return fmt.Errorf("%w; loading a table also reads from the object store, so check its endpoint too", c.annotateError(ctx, err))
	}

	notFound := errors.Is(err, icecat.ErrNoSuchTable) || errors.Is(err, icecat.ErrNoSuchNamespace)
	if !notFound || len(ident) < 2 {
		return c.annotateError(ctx, err)
	}

	ctx, cancel := context.WithTimeout(ctx, suggestionTimeout)
	defer cancel()
	if finder, ok := c.backend.(ViewFinder); errors.Is(err, ErrView) || (ok && finder.IsView(ctx, ident)) {
		return ErrView
	}

	ns := ident[:len(ident)-1]
	name := ident[len(ident)-1]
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

	hint := textfmt.Count(len(names), "table") + " and none with a similar name"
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
