package catalog

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"sync/atomic"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/limits"
	"compactor/internal/tablename"
)

// listItem is one result of a listing.
type listItem struct {
	id  table.Identifier
	err error
}

// ListTables yields the tables of a namespace, and then the error if the listing is incomplete. It fails promptly if
// ctx is done or a page takes longer than the catalog's timeout.
func (c *Catalog) ListTables(ctx context.Context, namespace table.Identifier) iter.Seq2[table.Identifier, error] {
	return func(yield func(table.Identifier, error) bool) {
		tables, err := c.listTables(ctx, namespace, new(atomic.Int64))
		for _, id := range tables {
			if !yield(id, nil) {
				return
			}
		}
		if err != nil {
			yield(nil, err)
		}
	}
}

// listTables returns the tables of a namespace, and adds their memory to total. After an error, it returns the tables
// that were listed before it, unless the listing is past a limit. The names in an endless listing mean nothing.
func (c *Catalog) listTables(ctx context.Context, namespace table.Identifier, total *atomic.Int64) (tables []table.Identifier, _ error) {
	subject := "tables of " + tablename.String(namespace)
	err := c.outage.read(ctx, subject, func() (err error) {
		listCtx, l := c.beginListing(ctx, subject, total)
		defer l.end()
		tables, err = c.collectTables(listCtx, l, namespace)
		return MarkOutage(c.backend, err)
	}, c.probe)

	if _, isEndless := errors.AsType[*limits.Error](err); isEndless {
		tables = nil
	}
	if err != nil {
		slices.SortFunc(tables, slices.Compare)
		tables = slices.CompactFunc(tables, slices.Equal) // The catalog may have repeated a page.
		err = fmt.Errorf("list %s: %w", subject, c.annotateError(ctx, err))
	}
	total.Add(sizeOf(tables...))
	return tables, err
}

// collectTables makes one attempt to list a namespace. The catalog's timeout applies to the wait for each name.
func (c *Catalog) collectTables(ctx context.Context, l *listing, namespace table.Identifier) (tables []table.Identifier, _ error) {
	listCtx, cancel := context.WithCancel(ctx)
	defer cancel()

	names := make(chan listItem)
	go func() {
		defer close(names)
		for id, err := range c.Client().ListTables(listCtx, namespace) {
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
			return n, more
		case <-pageCtx.Done():
			return listItem{err: context.Cause(pageCtx)}, true
		}
	}

	for n, more := next(); more; n, more = next() {
		if err := cmp.Or(n.err, l.add(sizeOf(n.id))); err != nil {
			return tables, err
		}
		tables = append(tables, n.id)
	}
	return tables, context.Cause(ctx) // A canceled listing may be incomplete.
}

// ListNamespaces returns the namespaces directly below parent; nil is the root.
func (c *Catalog) ListNamespaces(ctx context.Context, parent table.Identifier) ([]table.Identifier, error) {
	return c.listNamespaces(ctx, parent, new(atomic.Int64))
}

// listNamespaces is like ListNamespaces, and adds the memory of the result to total.
func (c *Catalog) listNamespaces(ctx context.Context, parent table.Identifier, total *atomic.Int64) ([]table.Identifier, error) {
	subject := "namespaces in " + tablename.String(parent)
	all, err := read(ctx, c, subject, func(ctx context.Context) ([]table.Identifier, error) {
		ctx, l := c.beginListing(ctx, subject, total)
		defer l.end()
		all, err := c.Client().ListNamespaces(ctx, parent)
		return all, cmp.Or(MarkOutage(c.backend, err), l.add(sizeOf(all...)))
	})
	if err != nil {
		return nil, fmt.Errorf("list namespaces: %w", c.annotateError(ctx, err))
	}
	total.Add(sizeOf(all...))
	return all, nil
}
