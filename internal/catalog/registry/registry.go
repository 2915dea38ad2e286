// Package registry lists the supported catalog types, and opens a catalog by the name of its type.
package registry

import (
	"cmp"
	"context"
	"fmt"

	"github.com/dustin/go-humanize/english"

	"compactor/internal/catalog"
	"compactor/internal/catalog/glue"
	"compactor/internal/catalog/hive"
	"compactor/internal/catalog/rest"
	"compactor/internal/catalog/sql"
)

// Types returns the supported types, in the order in which help lists them.
func Types() []catalog.Type {
	return []catalog.Type{rest.Type(), sql.Type(), glue.Type(), hive.Type()}
}

// Names returns the names of Types.
func Names() []string {
	var names []string
	for _, kind := range Types() {
		names = append(names, kind.Name)
	}
	return names
}

// Lookup returns the type with the given name.
func Lookup(name string) (kind catalog.Type, found bool) {
	for _, kind := range Types() {
		if kind.Name == name {
			return kind, true
		}
	}
	return catalog.Type{}, false
}

// InferType returns the name of the type that a URI implies, or "" if it implies none.
func InferType(uri string) string {
	for _, kind := range Types() {
		if kind.URI.Implies != nil && kind.URI.Implies(uri) {
			return kind.Name
		}
	}
	return ""
}

// Open calls catalog.Open with the type that o names.
func Open(ctx context.Context, o catalog.Options) (*catalog.Catalog, error) {
	kind, found := Lookup(cmp.Or(o.Catalog.Type, rest.Name))
	if !found {
		return nil, fmt.Errorf("unsupported catalog type %q; use %s", o.Catalog.Type, english.WordSeries(Names(), "or"))
	}
	return catalog.Open(ctx, kind, o)
}
