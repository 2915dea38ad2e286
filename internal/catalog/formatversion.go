package catalog

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/metadatafile"
)

// ErrNewerFormatVersion means that a table's format version is too new to be loaded.
var ErrNewerFormatVersion = errors.New("unsupported table format version")

const maxFormatVersion = 3

// ExplainFormatVersion replaces loadErr if document, a metadata file or a REST load response, has a
// newer format version. iceberg-go returns the same error for that as for corrupt metadata.
func ExplainFormatVersion(loadErr error, document []byte) error {
	var parsed struct {
		Version  int `json:"format-version"`
		Metadata struct {
			Version int `json:"format-version"`
		} `json:"metadata"`
	}
	_ = json.Unmarshal(document, &parsed) // loadErr describes a malformed document.

	if version := max(parsed.Version, parsed.Metadata.Version); version > maxFormatVersion {
		return fmt.Errorf("%w: format-version is %d, and compactor supports 1 to %d", ErrNewerFormatVersion, version, maxFormatVersion)
	}
	return loadErr
}

// explainFileFormatVersion is ExplainFormatVersion for the metadata file at path, which may be empty.
func (c *Catalog) explainFileFormatVersion(ctx context.Context, loadErr error, path string) error {
	if path == "" || !errors.Is(loadErr, table.ErrInvalidMetadataFormatVersion) {
		return loadErr
	}
	document, err := metadatafile.Read(c.store.FS(ctx, c.settings.Properties), path)
	if err != nil {
		return errors.Join(loadErr, err)
	}
	return ExplainFormatVersion(loadErr, document)
}
