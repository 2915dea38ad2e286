package catalog

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"iter"
	"slices"
	"strings"

	"github.com/apache/iceberg-go"
	icecat "github.com/apache/iceberg-go/catalog"
	"github.com/apache/iceberg-go/catalog/rest"
	icebergio "github.com/apache/iceberg-go/io"
	"github.com/apache/iceberg-go/table"
	"github.com/aws/smithy-go"

	"compactor/internal/parallel"
	"compactor/internal/store"
	"compactor/internal/tablename"
)

// listItem is one result of a listing.
type listItem struct {
	id  table.Identifier
	err error
}

// ListTables yields the tables of a namespace and stops after an error. It fails promptly if ctx is
// done or a page takes longer than the catalog's timeout.
func (c *Catalog) ListTables(ctx context.Context, namespace table.Identifier) iter.Seq2[table.Identifier, error] {
	return func(yield func(table.Identifier, error) bool) {
		listCtx, cancel := context.WithCancelCause(ctx)
		defer cancel(nil)

		// List in a goroutine, because the client ignores cancellation while it fetches a token.
		names := make(chan listItem)
		go func() {
			defer close(names)
			for id, err := range c.Client().ListTables(c.backend.Context(listCtx), namespace) {
				select {
				case names <- listItem{id, err}:
				case <-listCtx.Done():
					return
				}
			}
		}()

		next := func() (listItem, bool) {
			pageCtx, done := c.withTimeout(ctx)
			defer done()
			select {
			case n, more := <-names:
				if !more {
					n.err = context.Cause(ctx) // A canceled listing may be incomplete.
				}
				return n, more || n.err != nil
			case <-pageCtx.Done():
				return listItem{err: context.Cause(pageCtx)}, true
			}
		}

		for n, more := next(); more; n, more = next() {
			if n.err != nil {
				n.err = fmt.Errorf("list tables of %s: %w", tablename.String(namespace), c.annotateError(ctx, n.err))
			}
			if !yield(n.id, n.err) || n.err != nil {
				return
			}
		}
	}
}

// ListNamespaces returns the namespaces directly below parent; nil is the root.
func (c *Catalog) ListNamespaces(ctx context.Context, parent table.Identifier) ([]table.Identifier, error) {
	callCtx, cancel := c.withTimeout(ctx)
	defer cancel()
	all, err := RunCancelable(callCtx, func() ([]table.Identifier, error) {
		return c.Client().ListNamespaces(c.backend.Context(callCtx), parent)
	}, nil)
	if err != nil {
		return nil, fmt.Errorf("list namespaces: %w", c.annotateError(ctx, err))
	}
	return all, nil
}

// Walk yields each table once, descending only into namespaces for which include returns true.
// If a namespace cannot be listed, Walk yields that namespace with the error and continues. If the
// root cannot be listed or ctx is done, it yields a nil identifier with the error and stops.
// It is read-only and safe to retry.
func (c *Catalog) Walk(ctx context.Context, include func(namespace table.Identifier) bool) iter.Seq2[table.Identifier, error] {
	return func(yield func(table.Identifier, error) bool) {
		queue, err := c.ListNamespaces(ctx, nil)
		if err != nil {
			yield(nil, err)
			return
		}

		seen := map[string]bool{}
		for len(queue) > 0 {
			var batch []*namespaceListing
			for ; len(queue) > 0 && len(batch) < ConcurrentLookups; queue = queue[1:] {
				ns := queue[0]
				if key := strings.Join(ns, "\x00"); len(ns) > 0 && !seen[key] && include(ns) {
					seen[key] = true
					batch = append(batch, &namespaceListing{namespace: ns})
				}
			}

			err := parallel.ForEach(ctx, ConcurrentLookups, batch, func(ctx context.Context, _ int, l *namespaceListing) error {
				l.read(ctx, c)
				return context.Cause(ctx)
			})
			if err != nil {
				yield(nil, fmt.Errorf("list tables: %w", err))
				return
			}

			for _, l := range batch {
				for _, item := range l.items {
					if !yield(item.id, item.err) {
						return
					}
				}
				queue = append(queue, l.children...)
			}
		}
	}
}

// ConcurrentLookups is how many names to list or look up concurrently. Catalogs serve fewer requests
// than object stores.
const ConcurrentLookups = parallel.Requests / 4

// namespaceListing holds the contents of a namespace.
type namespaceListing struct {
	namespace table.Identifier
	items     []listItem // the tables, and then the namespace itself with each error
	children  []table.Identifier
}

func (l *namespaceListing) read(ctx context.Context, c *Catalog) {
	for id, err := range c.ListTables(ctx, l.namespace) {
		if err != nil {
			id = l.namespace
		}
		l.items = append(l.items, listItem{id, err})
	}

	var err error
	if l.children, err = c.childNamespaces(ctx, l.namespace); err != nil {
		l.items = append(l.items, listItem{l.namespace, err})
	}
}

// childNamespaces returns the namespaces directly under ns. A REST catalog without nested namespaces
// responds with 400 Bad Request.
func (c *Catalog) childNamespaces(ctx context.Context, ns table.Identifier) ([]table.Identifier, error) {
	if c.kind.FlatLowercaseNames {
		return nil, nil
	}

	children, err := c.ListNamespaces(ctx, ns)
	if errors.Is(err, rest.ErrBadRequest) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("namespace %s: %w", tablename.String(ns), err)
	}
	return children, nil
}

// IsLastingError reports whether an error from loading or listing tables describes the table or the
// job's permissions, so that a retry would fail in the same way. It is false for an outage, a timeout,
// throttling and any unknown error.
func IsLastingError(err error) bool {
	if api, ok := errors.AsType[smithy.APIError](err); ok && api.ErrorCode() == "AccessDeniedException" { // Glue
		return true
	}
	if store.IsCertificateError(err) { // An expired certificate is an outage.
		return false
	}
	if store.IsMisconfigured(err) { // For example, the table's bucket was deleted.
		return true
	}
	return slices.ContainsFunc([]error{
		icecat.ErrNoSuchTable, icecat.ErrNoSuchNamespace, fs.ErrNotExist,
		rest.ErrForbidden, fs.ErrPermission,
		rest.ErrBadRequest, iceberg.ErrNotImplemented, icebergio.ErrIOSchemeNotFound, ErrNewerFormatVersion, table.ErrInvalidMetadata,
	}, func(target error) bool { return errors.Is(err, target) })
}
