package tableio

import (
	"context"
	"fmt"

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
