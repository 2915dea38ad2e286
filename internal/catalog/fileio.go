package catalog

import (
	"context"
	"errors"
	"fmt"
	"time"

	icebergio "github.com/apache/iceberg-go/io"
	"github.com/apache/iceberg-go/table"
	"golang.org/x/sync/semaphore"

	"compactor/internal/store"
	"compactor/internal/tablename"
)

// fileIOFactory creates the FileIO of one loaded table.
type fileIOFactory struct {
	catalog    *Catalog
	ident      table.Identifier
	allowLocal bool // whether the table may refer to local files

	sem      *semaphore.Weighted // a cancelable mutex that guards the fields below
	loaded   *table.Table        // source of the current properties and credentials
	loadedAt time.Time
	vended   *store.VendedCredentials
}

// fs returns a FileIO bound to ctx. Its vended credentials are renewed even if the catalog has no
// credentials endpoint: the table is reloaded, and only its new credentials are used.
func (f *fileIOFactory) fs(ctx context.Context) (icebergio.IO, error) {
	if err := f.lock(ctx); err != nil {
		return nil, err
	}
	defer f.sem.Release(1)

	files, err := f.open(ctx)
	if err != nil || store.TokensNeedRenewal(files.Properties(), f.loadedAt) {
		// iceberg-go failed to renew the credentials, or does not renew them because they came in the
		// table's config. If only the reload fails, the current credentials may still be valid.
		reloaded, reloadErr := f.reload(ctx, err)
		switch {
		case reloadErr == nil:
			files = reloaded
		case err != nil:
			return nil, reloadErr
		}
	}

	if f.vended == nil {
		f.vended = store.NewVendedCredentials(files.Properties(), f.renew)
	}
	if !f.allowLocal {
		files = files.WithoutLocalFiles()
	}
	return files.WithVendedCredentials(f.vended).WithCacheScope(tablename.String(f.ident)), nil
}

// renew reloads the table and returns its FileIO properties.
func (f *fileIOFactory) renew(ctx context.Context) (map[string]string, error) {
	if err := f.lock(ctx); err != nil {
		return nil, err
	}
	defer f.sem.Release(1)

	files, err := f.reload(ctx, nil)
	if err != nil {
		return nil, err
	}
	return files.Properties(), nil
}

func (f *fileIOFactory) reload(ctx context.Context, cause error) (*store.FS, error) {
	tbl, err := f.catalog.loadWithTimeout(ctx, f.ident)
	if err == nil {
		err = IdentityOf(f.loaded).Verify(tbl)
	}
	if err == nil {
		f.loaded, f.loadedAt = tbl, time.Now()
		var files *store.FS
		if files, err = f.open(ctx); err == nil {
			return files, nil
		}
	}
	return nil, fmt.Errorf("open files of table %s: %w", tablename.String(f.ident), errors.Join(cause, err))
}

// open creates the FileIO, which may fetch credentials from the catalog. It is subject to the
// catalog's timeout and returns promptly if ctx is done.
func (f *fileIOFactory) open(ctx context.Context) (*store.FS, error) {
	callCtx, cancel := f.catalog.withTimeout(ctx)
	defer cancel()
	loaded := f.loaded // An abandoned call may keep running after the lock is released.
	io, err := RunCancelable(callCtx, func() (icebergio.IO, error) { return loaded.FS(f.catalog.Context(ctx)) }, nil)
	if err != nil {
		return nil, err
	}

	files, ok := io.(*store.FS)
	if !ok {
		return nil, errors.New("unexpected FileIO type: store.Register was not called")
	}
	return files.WithContext(ctx), nil
}

// lock acquires f.sem, or fails when ctx is done.
func (f *fileIOFactory) lock(ctx context.Context) error {
	if f.sem.Acquire(ctx, 1) != nil {
		return fmt.Errorf("open files of table %s: %w", tablename.String(f.ident), context.Cause(ctx))
	}
	return nil
}

// isOnThisMachine reports whether a table's metadata file is on this machine. Only such a table may refer to local files.
func (c *Catalog) isOnThisMachine(ctx context.Context, tbl *table.Table) bool {
	if !store.IsLocal(tbl.MetadataLocation()) {
		return false
	}
	if c.IsMetastore() {
		return true // This process has just read the file.
	}

	// The table's owner may have made the server write the file to the server's own disk.
	_, err := c.store.FS(ctx, nil).Stat(tbl.MetadataLocation())
	return err == nil
}
