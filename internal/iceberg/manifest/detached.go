package manifest

import (
	"context"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/store/tableio"
)

// NewDetachedWriter returns a Writer for one data manifest of the table's current spec, which passes
// entries to another process and must not be added to a snapshot. It reads nothing from storage,
// because the manifest need not resemble those of the table.
func NewDetachedWriter(ctx context.Context, tbl *table.Table, files *tableio.Files) (*Writer, error) {
	c, err := Begin(ctx, tbl, files)
	if err != nil {
		return nil, err
	}

	specID := c.meta.DefaultPartitionSpec()
	c.samples[specID] = nil
	return c.Writer(specID, iceberg.ManifestContentData, 0)
}
