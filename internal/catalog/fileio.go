package catalog

import (
	"context"
	"fmt"

	icebergio "github.com/apache/iceberg-go/io"
	"github.com/apache/iceberg-go/table"
	"golang.org/x/sync/semaphore"

	"compactor/internal/store"
	"compactor/internal/store/backends"
	"compactor/internal/store/s3"
	"compactor/internal/tablename"
)

// fileIOFactory creates the FileIO of one loaded table. It does not use iceberg-go's registry of
// FileIOs, which belongs to the host program.
type fileIOFactory struct {
	catalog    *Catalog
	ident      table.Identifier
	allowLocal bool // whether the table may refer to local files

	sem    *semaphore.Weighted // a cancelable mutex that guards the fields below
	loaded loadedTable         // source of the current properties and credentials
	vended *s3.VendedCredentials
}

// fs returns a FileIO bound to ctx. To renew vended credentials, the table is reloaded, and only its new
// credentials are used.
func (f *fileIOFactory) fs(ctx context.Context) (icebergio.IO, error) {
	if err := f.lock(ctx); err != nil {
		return nil, err
	}
	defer f.sem.Release(1)

	if err := backends.CheckScheme(f.loaded.table.MetadataLocation()); err != nil {
		return nil, fmt.Errorf("open files of table %s: %w", tablename.String(f.ident), err)
	}
	if store.TokensNeedRenewal(f.loaded.storageConfig, f.loaded.receivedAt) {
		_ = f.reload(ctx) // The current credentials may still be valid.
	}

	config := f.loaded.storageConfig
	if f.vended == nil {
		f.vended = s3.NewVendedCredentials(config, f.renew)
	}
	f.vended.UpdateIfNewer(config)
	files := f.catalog.store.TableFS(ctx, tablename.String(f.ident), config, f.vended)
	if !f.allowLocal {
		files = files.WithoutLocalFiles()
	}
	return files, nil
}

// renew reloads the table and returns its FileIO properties.
func (f *fileIOFactory) renew(ctx context.Context) (map[string]string, error) {
	if err := f.lock(ctx); err != nil {
		return nil, err
	}
	defer f.sem.Release(1)

	err := f.reload(ctx)
	return f.loaded.storageConfig, err
}

func (f *fileIOFactory) reload(ctx context.Context) error {
	loaded, err := f.catalog.loadWithTimeout(ctx, f.ident)
	if err == nil {
		err = IdentityOf(f.loaded.table).Verify(loaded.table)
	}
	if err != nil {
		return fmt.Errorf("open files of table %s: %w", tablename.String(f.ident), err)
	}
	f.loaded = loaded
	return nil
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
