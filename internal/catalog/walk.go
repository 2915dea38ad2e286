package catalog

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/apache/iceberg-go/catalog/rest"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/limits"
	"compactor/internal/parallel"
	"compactor/internal/tablename"
)

// ConcurrentLookups is how many names to list or look up concurrently. Catalogs serve fewer requests
// than object stores.
const ConcurrentLookups = parallel.Requests / 4

// Walk yields each table once, descending only into namespaces for which include returns true.
// If a namespace cannot be listed, or its namespaces are nested too deeply, Walk yields that namespace with the error
// and continues. If the root cannot be listed, the catalog has too many namespaces or ctx is done, it yields a nil
// identifier with the error and stops. It is read-only and safe to retry.
func (c *Catalog) Walk(ctx context.Context, include func(namespace table.Identifier) bool) iter.Seq2[table.Identifier, error] {
	return func(yield func(table.Identifier, error) bool) {
		w := &walk{catalog: c, include: include, seen: map[string]bool{}}
		w.rejectsAnyParent = sync.OnceValue(func() bool {
			_, err := c.ListNamespaces(ctx, table.Identifier{probeName})
			return errors.Is(err, rest.ErrBadRequest)
		})
		roots, err := c.listNamespaces(ctx, nil, &w.bytes)
		if err != nil {
			yield(nil, err)
			return
		}
		w.push(nil, roots)

		for len(w.pending) > 0 {
			batch, err := w.listBatch(ctx)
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
			}
		}
	}
}

// walk is the state of Catalog.Walk. It descends first, so that endless nesting reaches the limit on depth before it
// has multiplied the namespaces.
type walk struct {
	catalog *Catalog
	include func(namespace table.Identifier) bool
	pending []*namespaceListing // a stack
	seen    map[string]bool
	bytes   atomic.Int64 // see listing.total

	// rejectsAnyParent reports whether the catalog responds with status 400 even for a parent that does not exist.
	rejectsAnyParent func() bool
}

// namespaceListing holds the contents of a namespace.
type namespaceListing struct {
	namespace table.Identifier
	root      *namespaceListing // the ancestor that the catalog's root lists, or the listing itself
	depth     int64             // 1 for a root
	isTooDeep bool              // set in a root, whose remaining descendants are then skipped

	items    []listItem // the tables, and then the namespace itself with each error
	children []table.Identifier
}

// push adds the children of parent, which is nil for the catalog's root, to the pending namespaces.
func (w *walk) push(parent *namespaceListing, children []table.Identifier) {
	for _, namespace := range slices.Backward(children) {
		l := &namespaceListing{namespace: namespace, depth: 1}
		l.root = l
		if parent != nil {
			l.root = parent.root
			l.depth = parent.depth + 1
		}
		w.pending = append(w.pending, l)
	}
}

// listBatch lists the next pending namespaces concurrently, and adds their children to the pending ones.
func (w *walk) listBatch(ctx context.Context) (batch []*namespaceListing, _ error) {
	for len(w.pending) > 0 && len(batch) < ConcurrentLookups {
		l := w.pending[len(w.pending)-1]
		w.pending = w.pending[:len(w.pending)-1]
		if key := strings.Join(l.namespace, "\x00"); len(l.namespace) > 0 && !l.root.isTooDeep && !w.seen[key] && w.include(l.namespace) {
			w.seen[key] = true
			batch = append(batch, l)
		}
	}
	if err := limits.Namespaces().Check(int64(len(w.seen))); err != nil {
		return nil, fmt.Errorf("the catalog %w", err)
	}

	err := parallel.ForEach(ctx, ConcurrentLookups, batch, func(ctx context.Context, _ int, l *namespaceListing) error {
		w.list(ctx, l)
		return context.Cause(ctx)
	})
	if err != nil {
		return nil, err
	}

	for _, l := range slices.Backward(batch) {
		if err := limits.NamespaceDepth().Check(l.depth + 1); err != nil && len(l.children) > 0 && !l.root.isTooDeep {
			l.root.isTooDeep = true
			l.items = append(l.items, listItem{l.root.namespace, fmt.Errorf("namespace %s %w", tablename.String(l.root.namespace), err)})
		}
		w.push(l, l.children)
	}
	return batch, nil
}

// list fills in the tables and the children of l.
func (w *walk) list(ctx context.Context, l *namespaceListing) {
	c := w.catalog
	tables, err := c.listTables(ctx, l.namespace, &w.bytes)
	for _, id := range tables {
		l.items = append(l.items, listItem{id: id})
	}
	if err != nil {
		l.items = append(l.items, listItem{l.namespace, err})
	}
	if c.kind.FlatLowercaseNames {
		return
	}

	l.children, err = c.listNamespaces(ctx, l.namespace, &w.bytes)
	if err != nil && !w.meansFlat(err) {
		l.items = append(l.items, listItem{l.namespace, fmt.Errorf("namespace %s: %w", tablename.String(l.namespace), err)})
	}
}

// meansFlat reports whether err, the failure to list the children of a namespace, means that the catalog has no nested
// namespaces. A REST catalog then responds with status 400. Glue and S3 Tables also give the reason. For other servers,
// a second request shows whether the parent is rejected whatever its name.
func (w *walk) meansFlat(err error) bool {
	if !errors.Is(err, rest.ErrBadRequest) {
		return false
	}
	return strings.Contains(strings.ToLower(err.Error()), "multipart namespace") || w.rejectsAnyParent()
}
