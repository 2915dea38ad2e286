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

// annotateError adds advice to err and redacts secrets. If ctx is done, the result also wraps its
// cause. An explicit cancellation gets no advice.
func (c *Catalog) annotateError(ctx context.Context, err error) error {
	cause := context.Cause(ctx)
	if cause == nil || errors.Is(ctx.Err(), context.DeadlineExceeded) {
		err = c.addAdvice(err)
	}
	err = redact.Error(err, c.settings.URI, c.settings.OAuth2ServerURI)
	if cause == nil || errors.Is(err, cause) {
		return err
	}
	return fmt.Errorf("%w (%w)", cause, err)
}

// adviceError is an error with advice for the operator.
type adviceError struct {
	err         error
	advice      string
	unreachable bool // the catalog did not respond; a retry may succeed
}

func (e *adviceError) Error() string     { return e.err.Error() + "; " + e.advice }
func (e *adviceError) Unwrap() error     { return e.err }
func (e *adviceError) Remedy() string    { return e.advice }
func (e *adviceError) Unreachable() bool { return e.unreachable }

// WithAdvice returns err with advice for the operator.
func WithAdvice(err error, advice string) error { return &adviceError{err: err, advice: advice} }

// WithUnreachableAdvice is like WithAdvice for a catalog that did not respond, so that a retry may succeed.
func WithUnreachableAdvice(err error, advice string) error {
	return &adviceError{err: err, advice: advice, unreachable: true}
}

// Advice for a catalog that does not respond.
const (
	UnreachableAdvice = "the catalog cannot be reached: check catalog.uri and the network"
	TimeoutAdvice     = "the catalog did not respond in time (catalog.timeout)"
)

// addAdvice adds advice to err if it is a recognized failure.
func (c *Catalog) addAdvice(err error) error {
	if c.isStorageError(err) {
		return err // The store adds its own advice.
	}
	if c.kind.URI.IsHTTP && store.IsCertificateError(err) { // A database has its own TLS settings.
		return WithAdvice(err, store.CertificateAdvice(err))
	}
	if adviser, ok := c.backend.(Adviser); ok {
		if advised := adviser.Advise(err); advised != nil {
			return advised
		}
	}

	switch {
	case store.CannotConnect(err):
		return WithUnreachableAdvice(err, UnreachableAdvice)
	case errors.Is(err, context.DeadlineExceeded):
		return WithUnreachableAdvice(err, TimeoutAdvice)
	case errors.Is(err, icebergio.ErrIOSchemeNotFound):
		return WithAdvice(err, "HDFS and other Hadoop file systems are not supported: move the table to S3, Azure or Google Cloud Storage, or exclude it")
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

	if errors.Is(err, ErrNotIceberg) {
		return fmt.Errorf("it is %w", ErrNotIceberg)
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
		return c.addNamespaceAdvice(ctx, ns, err)
	}

	advice := textfmt.Count(len(names), "table") + " and none with a similar name"
	if similar := tablename.Similar(name, names, maxSuggestions); len(similar) > 0 {
		for i := range similar {
			similar[i] = tablename.String(similar[i : i+1])
		}
		advice = strings.Join(similar, ", ")
	}
	return &adviceError{err: err, advice: fmt.Sprintf("namespace %s has %s", tablename.String(ns), advice)}
}

// addNamespaceAdvice adds advice that ns is empty or does not exist.
func (c *Catalog) addNamespaceAdvice(ctx context.Context, ns table.Identifier, err error) error {
	all, lerr := c.ListNamespaces(ctx, nil)
	if lerr != nil {
		return err
	}

	names := make([]string, 0, len(all))
	want := tablename.String(ns)
	for _, n := range all {
		if tablename.String(n) == want {
			return &adviceError{err: err, advice: fmt.Sprintf("namespace %s has no tables", want)}
		}
		names = append(names, tablename.String(n))
	}

	advice := fmt.Sprintf("there is no namespace %s", want)
	if similar := tablename.Similar(want, names, maxSuggestions); len(similar) > 0 {
		advice += " (did you mean " + strings.Join(similar, ", ") + "?)"
	}
	return &adviceError{err: err, advice: advice}
}
