package metadatafile

import (
	"errors"
	"io/fs"
	"strings"

	icebergio "github.com/apache/iceberg-go/io"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/metadatajson"
	"compactor/internal/tablepath"
)

// Header is the part of a metadata file that identifies a table.
type Header struct {
	Path       string            `json:"-"` // of the metadata file
	UUID       string            `json:"table-uuid"`
	Location   string            `json:"location"`
	Format     int               `json:"format-version"`
	Properties map[string]string `json:"properties"`
}

// Directories returns the directories that the table may use: the directory in which its metadata was
// found, its location and its write paths.
func (d *Header) Directories(dir string) []string {
	out := []string{strings.TrimSuffix(dir, "/metadata")}
	for _, t := range []string{d.Location, d.Properties[table.WriteDataPathKey], d.Properties[table.WriteMetadataPathKey]} {
		if t != "" && !tablepath.IsUnderAny(t, out) {
			out = append(out, strings.TrimRight(t, "/"))
		}
	}
	return out
}

// BelongsTo reports whether d is metadata of tbl. The UUID is optional in format version 1; without
// it, the locations are compared.
func (d *Header) BelongsTo(tbl *table.Table) bool {
	if d.UUID == "" {
		return tablepath.ParseDir(d.Location) == tablepath.ParseDir(tbl.Location())
	}
	return strings.EqualFold(d.UUID, tbl.Metadata().TableUUID().String())
}

// ReadHeader reads a metadata file. It returns nil if the file is missing or is not table metadata.
// Unlike ReadOutline, it recognizes a table whose other fields cannot be decoded.
func ReadHeader(files icebergio.IO, path string) (*Header, error) {
	data, err := Read(files, path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil // The file was deleted after the listing.
	}
	if err != nil {
		return nil, err
	}

	doc := &Header{Path: path}
	isJSON := metadatajson.Decode(data, doc) == nil
	hasTableFields := doc.UUID != "" || doc.Location != "" || doc.Format != 0
	if !isJSON || !hasTableFields {
		return nil, nil
	}
	return doc, nil
}
