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
	allowLocal bool     // whether the table may refer to local files
	ownDirs    []string // see Catalog.ownDirs

	sem    *semaphore.Weighted              // a cancelable mutex that guards the fields below
	loaded loadedTable                      // source of the current properties and credentials
	vended map[string]*s3.VendedCredentials // by prefix
}

func (c *Catalog) newFileIOFactory(ctx context.Context, ident table.Identifier, loaded loadedTable) *fileIOFactory {
	f := &fileIOFactory{
		catalog: c, ident: ident, sem: semaphore.NewWeighted(1),
		allowLocal: c.isOnThisMachine(ctx, loaded.table), ownDirs: c.ownDirs(loaded.table, loaded.storageConfig),
	}
	f.adopt(loaded)
	return f
}

// fs returns a FileIO bound to ctx, with the table's scope.
func (f *fileIOFactory) fs(ctx context.Context) (icebergio.IO, error) {
	files, err := f.open(ctx)
	if err != nil {
		return nil, err
	}
	return files.WithScope(f.ownDirs...), nil
}

// open returns the table's storage, bound to ctx. The caller must set its scope. To renew vended credentials, the table
// is reloaded, and only its new credentials are used.
func (f *fileIOFactory) open(ctx context.Context) (*store.FS, error) {
	if err := f.lock(ctx); err != nil {
		return nil, err
	}
	defer f.sem.Release(1)

	if err := backends.CheckScheme(f.loaded.table.MetadataLocation()); err != nil {
		return nil, fmt.Errorf("open files of table %s: %w", tablename.String(f.ident), err)
	}

	files := f.catalog.store.TableFS(ctx, tablename.String(f.ident), f.loaded.storageConfig, f.vended)
	if !f.allowLocal {
		files = files.WithoutLocalFiles()
	}
	return files, nil
}

// renew reloads the table and returns the FileIO properties for a prefix.
func (f *fileIOFactory) renew(ctx context.Context, prefix string) (map[string]string, error) {
	if err := f.lock(ctx); err != nil {
		return nil, err
	}
	defer f.sem.Release(1)

	err := f.reload(ctx)
	return f.loaded.storageConfig.For(prefix), err
}

func (f *fileIOFactory) reload(ctx context.Context) error {
	loaded, err := f.catalog.loadWithTimeout(ctx, f.ident)
	if err == nil {
		err = IdentityOf(f.loaded.table).Verify(loaded.table)
	}
	if err != nil {
		return fmt.Errorf("open files of table %s: %w", tablename.String(f.ident), err)
	}
	f.adopt(loaded)
	return nil
}

// adopt takes the credentials of all prefixes from loaded, so that one reload renews them all.
func (f *fileIOFactory) adopt(loaded loadedTable) {
	vended := map[string]*s3.VendedCredentials{}
	for prefix, props := range loaded.storageConfig {
		if current := f.vended[prefix]; current != nil {
			current.UpdateIfNewer(props)
			vended[prefix] = current
		} else {
			vended[prefix] = s3.NewVendedCredentials(props, func(ctx context.Context) (map[string]string, error) { return f.renew(ctx, prefix) })
		}
	}
	f.loaded = loaded
	f.vended = vended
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
