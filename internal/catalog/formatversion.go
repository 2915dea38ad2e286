package catalog

import (
	"encoding/json"
	"errors"
	"fmt"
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
