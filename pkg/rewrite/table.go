package rewrite

import (
	"context"
	"fmt"
	"iter"
	"reflect"

	"github.com/apache/iceberg-go"
	iceio "github.com/apache/iceberg-go/io"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/catalog"
	"compactor/internal/iceberg/metadatafile"
	"compactor/internal/store"
	"compactor/internal/store/tableio"
)

// callerCatalog is the commit.Catalog for the caller's table. An iceberg-go table does not reveal its catalog, so
// callerCatalog can only reload that one table.
type callerCatalog struct {
	options Options
	latest  *table.Table // the table that the caller has passed last
}

// adopt returns a copy of the caller's table that is read as the compactor command would read it. The copy has the
// column defaults exactly as the metadata file states them, for which adopt may read that file again. Its FileIO is a
// callerIO. The copy has no catalog, so it cannot commit.
func (c *callerCatalog) adopt(ctx context.Context, tbl *table.Table) (*table.Table, error) {
	c.latest = tbl
	open := func(ctx context.Context) (iceio.IO, error) {
		files, err := tbl.FS(ctx)
		if _, isOwn := files.(*store.FS); isOwn || err != nil {
			return files, err //nolint:wrapcheck // A transparent decorator.
		}
		return newCallerIO(ctx, tbl, files, c.options), nil
	}

	meta, err := catalog.WithColumnDefaults(ctx, tbl)
	if err != nil {
		return nil, err
	}
	return tableio.WithLocations(table.New(tbl.Identifier(), meta, tbl.MetadataLocation(), open, nil), c.options.Locations), nil
}

// LoadTable returns the current version of the caller's table. A table without a catalog is its own current version.
func (c *callerCatalog) LoadTable(ctx context.Context, _ table.Identifier) (*table.Table, error) {
	current := *c.latest

	// Refresh panics without a catalog, and no method tells whether there is one.
	if hasCatalog := !reflect.ValueOf(current).FieldByName("cat").IsNil(); hasCatalog {
		if err := current.Refresh(ctx); err != nil {
			return nil, fmt.Errorf("load table: %w", err)
		}
	}
	return c.adopt(ctx, &current)
}

// IsMetastore returns false, which turns on the checks that a server needs. They do no harm to a metastore.
func (*callerCatalog) IsMetastore() bool { return false }

func (*callerCatalog) EntryID(context.Context, table.Identifier) (string, error) { return "", nil }

func (*callerCatalog) LoadHeader(context.Context, table.Identifier) (*metadatafile.Header, error) {
	return nil, iceberg.ErrNotImplemented
}

func (c *callerCatalog) ListTables(ctx context.Context, _ table.Identifier) iter.Seq2[table.Identifier, error] {
	return c.Walk(ctx, nil)
}

func (*callerCatalog) Walk(context.Context, func(table.Identifier) bool) iter.Seq2[table.Identifier, error] {
	return func(yield func(table.Identifier, error) bool) { yield(nil, iceberg.ErrNotImplemented) }
}

// The caller commits, so its catalog decides whether it can.

func (*callerCatalog) CanCommit(*table.Table) error { return nil }

func (*callerCatalog) CheckAtomicCommits(context.Context, table.Identifier) error { return nil }

func (*callerCatalog) CommitTable(context.Context, table.Identifier, []table.Requirement, []table.Update) (table.Metadata, string, error) {
	return nil, "", iceberg.ErrNotImplemented
}
