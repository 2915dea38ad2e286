package catalog

import (
	"context"
	"errors"
	"fmt"

	icebergio "github.com/apache/iceberg-go/io"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/metadatafile"
	"compactor/internal/store"
	"compactor/internal/tablename"
)

// DropManual is the section of the manual on removing a table's entry. A message may only point there, and must never
// suggest a drop: some catalogs and engines delete a dropped table's files, even if the request asks them not to.
const DropManual = `"Remove a catalog entry" in docs/reference/removal.md`

// ErrNotOverwritten means that a REST catalog has refused to replace a table's entry, and has changed nothing.
var ErrNotOverwritten = errors.New("the catalog did not replace the table's entry")

// RepointsAtomically reports whether cat repoints a table with a compare-and-swap. A REST catalog registers the table
// again instead, which overwrites a concurrent commit.
func RepointsAtomically(cat interface{ IsMetastore() bool }) bool { return cat.IsMetastore() }

// RepointCaveat returns what an operator must know before a table of cat is repointed, or "" if there is nothing.
func RepointCaveat(cat interface{ IsMetastore() bool }) string {
	if RepointsAtomically(cat) {
		return ""
	}
	return "a REST catalog registers the table again, for which Lakekeeper deletes the table's grants and governance tags, " +
		"and other catalogs may delete its grants, so note them first and set them again afterward"
}

// MovedError returns the conflict of a commit or a Repoint whose entry no longer points to from.
func MovedError(from string) error {
	return fmt.Errorf("%w: the metadata location is no longer %s", table.ErrCommitFailed, from)
}

// MetadataLocation returns the file that a table's entry points to, even if that file is lost.
func (c *Catalog) MetadataLocation(ctx context.Context, ident table.Identifier) (string, error) {
	return read(ctx, c, tablename.String(ident), func(ctx context.Context) (string, error) { return c.backend.MetadataLocation(ctx, ident) })
}

// PreviousMetadataLocation returns the file that a table's entry pointed to before its last commit, or "" if the
// catalog does not tell.
func (c *Catalog) PreviousMetadataLocation(ctx context.Context, ident table.Identifier) (string, error) {
	return read(ctx, c, "entry "+tablename.String(ident), func(ctx context.Context) (string, error) {
		return c.backend.PreviousMetadataLocation(ctx, ident)
	})
}

// Files returns the storage of a table whose entry points to location, without loading the table. Its scope is empty.
func (c *Catalog) Files(ctx context.Context, location string) *store.FS {
	return c.backend.Files(ctx, location).WithScope()
}

// LoadVersion returns a table as it would be if its entry pointed to the metadata file at location. If the table loads,
// the result uses its storage, with any credentials that the catalog vends.
func (c *Catalog) LoadVersion(ctx context.Context, ident table.Identifier, location string) (*table.Table, error) {
	open, config, err := c.entryStorage(ctx, ident)
	var files *store.FS
	var meta table.Metadata
	if err == nil {
		files, err = open(ctx)
	}
	if err == nil {
		meta, err = metadatafile.Load(files, location)
	}
	if err != nil {
		return nil, fmt.Errorf("load a version of table %s: %w", tablename.String(ident), err)
	}

	ownDirs := c.ownDirs(table.New(ident, meta, location, nil, nil), config)
	return table.New(ident, meta, location, func(ctx context.Context) (icebergio.IO, error) {
		files, err := open(ctx)
		if err != nil {
			return nil, err
		}
		return files.WithScope(ownDirs...), nil
	}, c), nil
}

// entryStorage returns a function that opens the storage of a table, and the configuration of that storage. For a table
// that does not load, the storage has only the operator's settings, and the configuration is nil.
func (c *Catalog) entryStorage(ctx context.Context, ident table.Identifier) (func(context.Context) (*store.FS, error), store.Config, error) {
	if loaded, err := c.loadWithTimeout(ctx, ident); err == nil {
		return c.newFileIOFactory(ctx, ident, loaded).open, loaded.storageConfig, nil
	}
	current, err := c.MetadataLocation(ctx, ident)
	return func(ctx context.Context) (*store.FS, error) { return c.Files(ctx, current), nil }, nil, err
}

// CheckRepoint returns the error with which the catalog would reject a Repoint, as far as it can tell. It changes nothing.
func (c *Catalog) CheckRepoint(ctx context.Context, ident table.Identifier, from string) error {
	if err := c.CheckWritable(); err != nil {
		return err
	}
	return c.backend.CheckRepoint(ctx, ident, from)
}

// Repoint points a table's entry at target, a result of LoadVersion, if the entry still points to from.
// A REST catalog compares and replaces in two requests, so it can overwrite a commit that lands between them, or it
// returns ErrNotOverwritten. No request is repeated. Classify returns the outcome of the error.
func (c *Catalog) Repoint(ctx context.Context, from string, target *table.Table) error {
	a := &Attempt{Ident: target.Identifier()}
	if err := c.backend.Repoint(ctx, a, from, target); err != nil {
		return c.commitError(a, err)
	}
	return nil
}
