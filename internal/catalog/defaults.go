package catalog

import (
	"context"
	"fmt"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/metadatafile"
	"compactor/internal/iceberg/metadatajson"
)

// WithColumnDefaults returns the metadata of a table that was loaded from its metadata file, with exact,
// typed column defaults. It may read that file again. Tables from LoadTable do not need it.
func WithColumnDefaults(ctx context.Context, tbl *table.Table) (table.Metadata, error) {
	return metadatajson.ResolveDefaults(tbl.Metadata(), func() ([]byte, error) {
		storage, err := tbl.FS(ctx)
		if err != nil {
			return nil, fmt.Errorf("open storage of table: %w", err)
		}
		return metadatafile.Read(storage, tbl.MetadataLocation())
	})
}
