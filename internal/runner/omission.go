package runner

import (
	"context"
	"errors"
	"io/fs"
	"slices"
	"strings"

	icebergcatalog "github.com/apache/iceberg-go/catalog"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/catalog"
	"compactor/internal/outcome"
)

// Omission is why a command leaves out a listed table that it cannot read, instead of failing.
type Omission struct {
	// Limitation is empty if the table has been dropped since the listing.
	Limitation outcome.Limitation
	// IsAbsent is true if the name has no table for this job. It was dropped, is a view or a table of another format, or
	// is both denied to the job and disabled in its configuration.
	IsAbsent bool
}

// omissionOf decides whether a command leaves out a table that it has failed to load or read with err. It returns nil if
// err is nil or a failure, as it always is for a table that the command names.
func (r *Runner) omissionOf(ctx context.Context, s Selection, ident table.Identifier, err error) *Omission {
	_, isDisabled := r.tableDisabled(ident, nil)
	switch {
	case err == nil || s.IsNamed(ident):
		return nil
	case errors.Is(err, catalog.ErrNotIceberg), errors.Is(err, catalog.ErrView), isDisabled && catalog.IsDenied(err):
		return &Omission{Limitation: outcome.LimitationExternal, IsAbsent: true}
	case LacksBranch(err):
		return &Omission{Limitation: outcome.LimitationNoBranch}
	case catalog.LimitationOf(err) != "":
		return &Omission{Limitation: catalog.LimitationOf(err)}
	case r.wasDropped(ctx, ident, err):
		return &Omission{IsAbsent: true}
	}
	return nil
}

// wasDropped reports whether a table failed to load with loadErr only because it was dropped. That is the case if the
// catalog reports no such table, and a new listing does not contain the table either.
func (r *Runner) wasDropped(ctx context.Context, ident table.Identifier, loadErr error) bool {
	if errors.Is(loadErr, fs.ErrNotExist) { // A drop may have purged the table's files while they were being read.
		_, loadErr = r.Catalog.LoadHeader(ctx, ident)
	}
	if !errors.Is(loadErr, icebergcatalog.ErrNoSuchTable) {
		return false
	}

	namespace := strings.Join(ident[:len(ident)-1], ".")
	for found, err := range r.Catalog.Walk(ctx, func(ns table.Identifier) bool { return strings.HasPrefix(namespace+".", strings.Join(ns, ".")+".") }) {
		if err != nil || slices.Equal(found, ident) {
			return false
		}
	}
	return true
}
