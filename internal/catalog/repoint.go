package catalog

import (
	"context"
	"fmt"

	icebergio "github.com/apache/iceberg-go/io"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/metadatafile"
	"compactor/internal/outcome"
	"compactor/internal/store"
	"compactor/internal/tablename"
)

// Repointer is a Backend that can swap a table's metadata location without reading the current file.
type Repointer interface {
	// MetadataLocation returns the file that the table's entry points to.
	MetadataLocation(ctx context.Context, ident table.Identifier) (string, error)
	// Files returns the storage of a table whose entry points to location.
	Files(ctx context.Context, location string) *store.FS
	// Repoint implements Catalog.Repoint, and records the request in a.
	Repoint(ctx context.Context, a *Attempt, from string, target *table.Table) error
}

// The REST protocol can only register a table again. That overwrites concurrent commits, and dropping
// the entry first makes some servers purge the files.
var errCannotRepoint = fmt.Errorf("a REST catalog cannot replace a table's metadata location atomically; if it is backed by a SQL, Glue "+
	"or Hive catalog, configure that catalog instead; otherwise stop the writers, remove the entry without purging files, "+
	"and register the metadata file: %w", outcome.ErrSkipped)

// CanRepoint reports whether MetadataLocation, Files, LoadVersion and Repoint are supported.
func (c *Catalog) CanRepoint() bool {
	_, ok := c.backend.(Repointer)
	return ok
}

// MetadataLocation returns the file that a table's entry points to, without reading that file.
func (c *Catalog) MetadataLocation(ctx context.Context, ident table.Identifier) (string, error) {
	backend, ok := c.backend.(Repointer)
	if !ok {
		return "", errCannotRepoint
	}
	return backend.MetadataLocation(c.Context(ctx), ident)
}

// Files returns the storage of a table whose entry points to location. It uses only the operator's
// credentials, because a catalog vends none for a table that does not load.
func (c *Catalog) Files(ctx context.Context, location string) *store.FS {
	if backend, ok := c.backend.(Repointer); ok {
		return backend.Files(ctx, location)
	}
	return c.store.FS(ctx, nil).WithoutLocalFiles()
}

// LoadVersion returns a table as it would be if its entry pointed to the metadata file at location.
func (c *Catalog) LoadVersion(ctx context.Context, ident table.Identifier, location string) (*table.Table, error) {
	var meta table.Metadata
	current, err := c.MetadataLocation(ctx, ident)
	if err == nil {
		meta, err = metadatafile.Load(c.Files(ctx, current), location)
	}
	if err != nil {
		return nil, fmt.Errorf("load a version of table %s: %w", tablename.String(ident), err)
	}
	return table.New(ident, meta, location, func(ctx context.Context) (icebergio.IO, error) { return c.Files(ctx, current), nil }, c), nil
}

// Repoint points a table's entry at target, a result of LoadVersion, if the entry still points to from.
// It sends one request. Classify returns the outcome of its error.
func (c *Catalog) Repoint(ctx context.Context, from string, target *table.Table) error {
	a := &Attempt{Ident: target.Identifier()}
	backend, ok := c.backend.(Repointer)
	if !ok {
		return &CommitError{Ident: a.Ident, Outcome: Rejected, Err: errCannotRepoint}
	}
	if err := backend.Repoint(c.Context(ctx), a, from, target); err != nil {
		return c.commitError(a, err)
	}
	return nil
}
