package catalog

import (
	"context"
	"encoding/json"
	"fmt"

	"github.com/apache/iceberg-go/table"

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
		return ReadMetadata(storage, tbl.MetadataLocation())
	})
}

// withResponseDefaults is like WithColumnDefaults, but reads the body of a REST load table response. Other
// clients take their defaults from that response, and it needs no access to the table's storage.
func withResponseDefaults(meta table.Metadata, body []byte) (table.Metadata, error) {
	return metadatajson.ResolveDefaults(meta, func() ([]byte, error) {
		var response struct {
			Metadata json.RawMessage `json:"metadata"`
		}
		if err := json.Unmarshal(body, &response); err != nil {
			return nil, fmt.Errorf("parse catalog response: %w", err)
		}
		return response.Metadata, nil
	})
}
