package catalog

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
)

// ErrNewerFormatVersion means that a table's format version is too new to be loaded.
var ErrNewerFormatVersion = errors.New("unsupported table format version")

// ErrSourceIDZero means that a table cannot be loaded, because it is partitioned or sorted by a column with the field ID 0.
var ErrSourceIDZero = errors.New("a table that is partitioned or sorted by a column with the field ID 0, as Paimon creates them, is unsupported")

const maxFormatVersion = 3

// ExplainUnsupported replaces loadErr if document, a metadata file or a REST load response, is valid metadata that
// iceberg-go reports as corrupt. The result then wraps ErrNewerFormatVersion or ErrSourceIDZero.
func ExplainUnsupported(loadErr error, document []byte) error {
	var parsed struct {
		unloadedMetadata

		Metadata unloadedMetadata `json:"metadata"`
	}
	_ = json.Unmarshal(document, &parsed) // loadErr describes a malformed document.

	if version := max(parsed.Version, parsed.Metadata.Version); version > maxFormatVersion {
		return fmt.Errorf("%w: format-version is %d, and compactor supports 1 to %d", ErrNewerFormatVersion, version, maxFormatVersion)
	}
	if parsed.usesSourceIDZero() || parsed.Metadata.usesSourceIDZero() {
		return ErrSourceIDZero
	}
	return loadErr
}

// unloadedMetadata has the fields of table metadata that show why iceberg-go rejects it.
type unloadedMetadata struct {
	Version    int         `json:"format-version"`
	Schemas    []fieldList `json:"schemas"`
	Specs      []fieldList `json:"partition-specs"`
	SortOrders []fieldList `json:"sort-orders"`
}

// fieldList is a schema, a partition spec or a sort order.
type fieldList struct {
	Fields []struct {
		ID       *int `json:"id"`
		SourceID *int `json:"source-id"`
	} `json:"fields"`
}

// usesSourceIDZero reports whether a column has the field ID 0, and a partition spec or a sort order refers to it.
func (m unloadedMetadata) usesSourceIDZero() bool {
	var exists, isSource bool
	for _, list := range slices.Concat(m.Schemas, m.Specs, m.SortOrders) {
		for _, field := range list.Fields {
			exists = exists || (field.ID != nil && *field.ID == 0)
			isSource = isSource || (field.SourceID != nil && *field.SourceID == 0)
		}
	}
	return exists && isSource
}
