package catalog

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	icecat "github.com/apache/iceberg-go/catalog"
	"github.com/apache/iceberg-go/table"
	"github.com/rs/zerolog"
	"golang.org/x/sync/semaphore"

	"compactor/internal/iceberg/tablename"
	"compactor/internal/redact"
	"compactor/internal/store"
)

// Catalog is an open catalog together with the store that serves its tables.
type Catalog struct {
	settings Settings
	client   icecat.Catalog
	store    *store.Store
	closers  []func() error
	readOnly error // see CheckWritable

	transport *transport // REST only
	metastore metastore  // all types but REST
	parsed    parsedTables

	restConfig map[string]string // see mergeCatalogConfig
	log        zerolog.Logger
	warned     sync.Map // properties that warnIgnoredProperties has logged
}

var _ table.CatalogIO = (*Catalog)(nil)

// Open connects to a catalog. store.Register must be called first. Errors include a hint for the
// operator where possible.
func Open(ctx context.Context, o Options) (*Catalog, error) {
	o.Catalog.Type = cmp.Or(o.Catalog.Type, TypeREST)
	if o.Catalog.Type != TypeSQL { // openSQL finds the name in the database.
		o.Catalog.Name = cmp.Or(o.Catalog.Name, defaultName)
	}
	o.Catalog.Timeout = cmp.Or(o.Catalog.Timeout, DefaultTimeout)
	c := &Catalog{settings: o.Catalog, log: o.Log}

	o.Storage.Sign = c.sign
	s, err := store.New(o.Storage)
	if err != nil {
		return nil, fmt.Errorf("open store: %w", err)
	}
	c.store, c.closers = s, []func() error{s.Close}

	open := map[string]func(context.Context, Options) error{TypeREST: c.openREST, TypeSQL: c.openSQL, TypeGlue: c.openGlue, TypeHive: c.openHive}
	if err := open[o.Catalog.Type](store.WithStore(ctx, s), o); err != nil {
		err = trimRequestURL(err, o.Catalog.URI)
		return nil, errors.Join(fmt.Errorf("open %s catalog %s: %w", o.Catalog.Type, redact.Address(o.Catalog.URI), c.annotateError(ctx, err)), c.Close())
	}
	return c, nil
}

// Type returns the catalog's type, one of the Type constants.
func (c *Catalog) Type() string { return c.settings.Type }

// Store returns the catalog's object store, for diagnostics and for paths outside any loaded table.
func (c *Catalog) Store() *store.Store { return c.store }

// Client returns the underlying iceberg-go catalog, for creating namespaces and tables. Its methods
// need a context from Context. Use CommitTable to commit and LoadTable to load existing tables: a
// REST table that the client loads would trust its own table properties.
func (c *Catalog) Client() icecat.Catalog { return c.client }

// Context returns a context that carries the catalog's store, which iceberg-go needs to create a
// FileIO. Except with REST, that FileIO is configured by the operator's properties alone.
func (c *Catalog) Context(ctx context.Context) context.Context {
	if c.settings.Type != TypeREST {
		ctx = store.WithProperties(ctx, c.settings.clientProperties())
	}
	return store.WithStore(ctx, c.store)
}

// Close releases the catalog's connections. Its tables must not be used afterward.
func (c *Catalog) Close() error {
	var errs []error
	if closer, ok := c.client.(icecat.Closer); ok {
		errs = append(errs, closer.Close())
	}
	for _, f := range c.closers {
		errs = append(errs, f())
	}
	if err := errors.Join(errs...); err != nil {
		return fmt.Errorf("close catalog %s: %w", c.settings.Name, err)
	}
	return nil
}

// LoadTable loads a table's current metadata from the catalog, never from a cache. The table commits
// through CommitTable. For a missing table, the error wraps iceberg-go's ErrNoSuchTable and suggests
// similar names. If ctx is done, LoadTable promptly returns its cause. It is safe to retry.
// [store.WithReadLimit] limits the size of the metadata for every type of catalog.
func (c *Catalog) LoadTable(ctx context.Context, ident table.Identifier) (*table.Table, error) {
	tbl, err := c.loadWithTimeout(ctx, ident)
	if err != nil {
		return nil, fmt.Errorf("load table %s: %w", tablename.String(ident), c.annotateLoadError(ctx, ident, err))
	}

	files := &fileIOFactory{catalog: c, ident: ident, sem: semaphore.NewWeighted(1), loaded: tbl, loadedAt: time.Now(), allowLocal: c.isOnThisMachine(ctx, tbl)}
	tbl = table.New(ident, tbl.Metadata(), tbl.MetadataLocation(), files.fs, c)
	if c.settings.Type == TypeREST {
		return tbl, nil // The column defaults were resolved from the catalog's response.
	}

	meta, err := WithColumnDefaults(ctx, tbl)
	if err != nil {
		return nil, fmt.Errorf("load table %s: %w", tablename.String(ident), err)
	}
	return table.New(ident, meta, tbl.MetadataLocation(), files.fs, c), nil
}

// loadWithTimeout loads a table within the catalog's timeout. It returns promptly if ctx is done.
func (c *Catalog) loadWithTimeout(ctx context.Context, ident table.Identifier) (*table.Table, error) {
	ctx, cancel := c.withTimeout(ctx)
	defer cancel()
	return runCancelable(ctx, func() (*table.Table, error) {
		var file string
		tbl, err := c.loadWithTrustedStorage(store.WithLocationRecorder(c.Context(ctx), &file), ident)
		err = c.explainFileFormatVersion(ctx, err, file)
		if err != nil && file != "" && !strings.Contains(err.Error(), file) {
			err = fmt.Errorf("%s: %w", file, err)
		}
		return tbl, err
	}, nil)
}
