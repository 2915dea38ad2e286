package tableio

import (
	"context"
	"fmt"

	iceio "github.com/apache/iceberg-go/io"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/store"
	"compactor/internal/tablename"
)

// ForTable returns a view of files whose new files are as protected as a version of a table: meta, which is stored in
// metadataFile. See store.FS.ForTable.
func ForTable(files *store.FS, metadataFile string, meta table.Metadata) *store.FS {
	return files.ForTable(metadataFile, ManifestList(meta))
}

// ManifestList returns the manifest list of a table's current snapshot, or "". meta may be nil.
func ManifestList(meta table.Metadata) string {
	if meta == nil {
		return ""
	}
	if snap := meta.CurrentSnapshot(); snap != nil {
		return snap.ManifestList
	}
	return ""
}

// Adapted is another library's FileIO, with the additions that the safety checks need.
type Adapted interface {
	iceio.IO

	// ReadOnly returns a view of the same files that reads, describes and lists them.
	ReadOnly() *store.FS
	// DerivedFrom returns a view whose new files must be as protected as the first of sources that has a key.
	DerivedFrom(sources ...string) Adapted
}

// WithLocations returns tbl with storage that may also delete and restore files in dirs; see [store.FS.WithLocations].
// Unless dirs is empty, the result has no catalog.
func WithLocations(tbl *table.Table, dirs []string) *table.Table {
	if len(dirs) == 0 {
		return tbl
	}
	return table.New(tbl.Identifier(), tbl.Metadata(), tbl.MetadataLocation(), func(ctx context.Context) (iceio.IO, error) {
		storage, err := tbl.FS(ctx)
		if files, ok := storage.(*store.FS); ok {
			return files.WithLocations(dirs...), nil
		}
		return storage, err //nolint:wrapcheck // A transparent decorator.
	}, nil)
}

// Open returns the object store of tbl, bound to ctx. Nothing that is written to it is recorded. It fails unless the
// table was loaded by this module's catalog client, or has an Adapted FileIO. The result is then read-only.
func Open(ctx context.Context, tbl *table.Table) (*store.FS, error) {
	name := tablename.String(tbl.Identifier())
	storage, err := tbl.FS(ctx)
	if err != nil {
		return nil, fmt.Errorf("open storage of %s: %w", name, err)
	}
	if files, ok := storage.(*store.FS); ok {
		return ForTable(files, tbl.MetadataLocation(), tbl.Metadata()), nil
	}
	if adapted, ok := storage.(Adapted); ok {
		return adapted.ReadOnly(), nil
	}
	return nil, fmt.Errorf("open storage of %s: unsupported FileIO %T; load the table through maintenance.OpenCatalog", name, storage)
}
