package catalog

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"sync"

	icecat "github.com/apache/iceberg-go/catalog"
	"github.com/apache/iceberg-go/table"
	"github.com/rs/zerolog"

	"compactor/internal/iceberg/metadatafile"
	"compactor/internal/redact"
	"compactor/internal/store"
	"compactor/internal/store/backends"
	"compactor/internal/tablename"
)

// Catalog is an open catalog together with the store that serves its tables.
type Catalog struct {
	kind     Type
	settings Settings
	backend  Backend
	store    *backends.Store
	outage   outage

	log    zerolog.Logger
	warned sync.Map // properties that warnIgnoredProperties has logged
}

var _ table.CatalogIO = (*Catalog)(nil)

// Open connects to a catalog of the given type. Errors include advice for the operator where possible.
func Open(ctx context.Context, kind Type, o Options) (*Catalog, error) {
	o.Catalog.Timeout = cmp.Or(o.Catalog.Timeout, DefaultTimeout)
	c := &Catalog{kind: kind, settings: o.Catalog, log: o.Log, outage: outage{log: o.Log}}

	o.Storage.Sign = c.sign
	var err error
	if c.store, err = backends.New(o.Storage); err != nil {
		return nil, fmt.Errorf("open store: %w", err)
	}

	if err := c.connect(ctx, o); err != nil {
		return nil, errors.Join(fmt.Errorf("open %s catalog %s: %w", kind.Name, redact.Address(o.Catalog.URI), c.annotateError(ctx, err)), c.store.Close())
	}
	return c, nil
}

// connect sets c.backend, which is closed if there is an error. An address that nothing listens on is more likely
// mistyped than restarting, so connect retries only after the server has reported that it is unavailable.
func (c *Catalog) connect(ctx context.Context, o Options) error {
	isRetry := false
	return c.outage.retry(ctx, "", func() error {
		c.backend = c.kind.New(o)
		err := MarkOutage(c.backend, c.backend.Connect(ctx, c.store))
		if err == nil {
			return nil
		}

		if isRetry && store.CannotConnect(err) {
			err = &UnavailableError{Err: err}
		}
		isRetry = true
		_ = c.backend.Close() // The failure to connect matters more.
		return err
	})
}

// sign implements store.Signer.
func (c *Catalog) sign(ctx context.Context, target string, request []byte) (response []byte, cacheControl string, _ error) {
	signer, ok := c.backend.(Signer)
	if !ok {
		return nil, "", ErrCannotSign
	}
	err := c.outage.read(ctx, "signer "+target, func() (err error) {
		response, cacheControl, err = signer.Sign(ctx, target, request)
		return err
	}, c.probe)
	return response, cacheControl, err
}

// ErrCannotSign means that a table needs remote signing, which its catalog does not provide.
var ErrCannotSign error = &store.SignError{
	Status: http.StatusNotImplemented, Err: errors.New("remote signing requires a REST catalog with token authentication"),
}

// Type returns the name of the catalog's type.
func (c *Catalog) Type() string { return c.kind.Name }

// IsMetastore reports whether this process, rather than a server, reads and writes metadata files.
func (c *Catalog) IsMetastore() bool { return c.backend.IsMetastore() }

// Server describes the server that sent the latest response. It returns false before the first
// response, and for catalogs other than REST.
func (c *Catalog) Server() (Server, bool) {
	if describer, ok := c.backend.(ServerDescriber); ok {
		return describer.Server()
	}
	return Server{}, false
}

// Store returns the catalog's object store, for diagnostics and for paths outside any loaded table.
func (c *Catalog) Store() *backends.Store { return c.store }

// Client returns the underlying iceberg-go catalog, for creating namespaces and tables. It accesses files
// through iceberg-go's global FileIO registry, and trusts table properties.
// Use CommitTable to commit and LoadTable to load existing tables.
func (c *Catalog) Client() icecat.Catalog { return c.backend.Client() }

// Close releases the catalog's connections. Its tables must not be used afterward.
func (c *Catalog) Close() error {
	var err error
	if closer, ok := c.Client().(icecat.Closer); ok {
		err = closer.Close()
	}
	if err := errors.Join(err, c.backend.Close(), c.store.Close()); err != nil {
		return fmt.Errorf("close catalog %s: %w", cmp.Or(c.settings.Name, DefaultName), err)
	}
	return nil
}

// LoadTable loads a table's current metadata after asking the catalog for its version. The table commits
// through CommitTable. For a missing table, the error wraps iceberg-go's ErrNoSuchTable and suggests
// similar names. If ctx is done, LoadTable promptly returns its cause. It is safe to retry.
// [store.WithReadLimit] limits the size of the metadata for every type of catalog.
func (c *Catalog) LoadTable(ctx context.Context, ident table.Identifier) (*table.Table, error) {
	loaded, err := c.loadWithTimeout(ctx, ident)
	if err != nil {
		return nil, fmt.Errorf("load table %s: %w", tablename.String(ident), c.annotateLoadError(ctx, ident, err))
	}

	tbl := loaded.table
	return table.New(ident, tbl.Metadata(), tbl.MetadataLocation(), c.newFileIOFactory(ctx, ident, loaded).fs, c), nil
}

// LoadHeader returns the UUID, location and properties of a table. It requests neither credentials nor
// history, and its memory does not depend on the size of the metadata. If the entry is missing or has no
// metadata location, the error wraps iceberg-go's ErrNoSuchTable. If the catalog blames the metadata file, the error wraps
// a *MetadataFileError.
func (c *Catalog) LoadHeader(ctx context.Context, ident table.Identifier) (*metadatafile.Header, error) {
	header, err := read(ctx, c, tablename.String(ident), func(ctx context.Context) (*metadatafile.Header, error) {
		return c.backend.LoadHeader(ctx, ident)
	})
	if err != nil {
		return nil, fmt.Errorf("load table %s: %w", tablename.String(ident), c.annotateError(ctx, err))
	}
	return header, nil
}

// loadedTable is the result of Backend.LoadTable.
type loadedTable struct {
	table         *table.Table
	storageConfig store.Config
}

// loadWithTimeout loads a table, with the catalog's timeout for each attempt. It returns promptly if ctx is done.
func (c *Catalog) loadWithTimeout(ctx context.Context, ident table.Identifier) (loadedTable, error) {
	return read(ctx, c, tablename.String(ident), func(ctx context.Context) (loadedTable, error) {
		tbl, storageConfig, err := c.backend.LoadTable(ctx, ident)
		if err == nil {
			c.warnIgnoredProperties(ctx, ident, tbl.Properties(), storageConfig.For(tbl.MetadataLocation()))
		}
		return loadedTable{table: tbl, storageConfig: storageConfig}, err
	})
}
