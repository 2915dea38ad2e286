package tableio

import (
	"context"
	"fmt"

	iceio "github.com/apache/iceberg-go/io"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/store"
	"compactor/internal/tablename"
)

// Open returns the object store of tbl, bound to ctx. Nothing that is written to it is recorded. It
// fails unless the table was loaded by this module's catalog client.
func Open(ctx context.Context, tbl *table.Table) (*store.FS, error) {
	name := tablename.String(tbl.Identifier())
	storage, err := tbl.FS(ctx)
	if err != nil {
		return nil, fmt.Errorf("open storage of %s: %w", name, err)
	}
	if files, ok := storage.(*store.FS); ok {
		return files, nil
	}
	return nil, fmt.Errorf("open storage of %s: unsupported FileIO %T; load the table through maintenance.OpenCatalog", name, storage)
}

// ForIcebergGo returns a view of tbl that accesses its files through storage and cannot commit. It is
// for the functions of iceberg-go that accept only a table. Do not pass it to code of this module.
func ForIcebergGo(tbl *table.Table, storage iceio.IO) *table.Table {
	open := func(context.Context) (iceio.IO, error) { return storage, nil }
	return table.New(tbl.Identifier(), tbl.Metadata(), tbl.MetadataLocation(), open, nil)
}
