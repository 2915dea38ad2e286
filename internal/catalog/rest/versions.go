package rest

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"net/http"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/catalog"
	"compactor/internal/iceberg/metadatajson"
)

// A table is always downloaded, because only a complete response has fresh credentials. Parsing it costs far more, and
// is skipped for a cached version.

// errCachedVersion keeps iceberg-go from parsing a response.
var errCachedVersion = errors.New("the table's version is cached")

// versionLookup travels in the context of a load, from loadVersion to the transport.
type versionLookup struct {
	cache *catalog.VersionCache
	bytes int // of the metadata in the response
	found catalog.Version
}

type versionLookupKey struct{}

// loadVersion is like LoadTable of the client, but does not parse a cached version again.
func (b *backend) loadVersion(ctx context.Context, ident table.Identifier) (*table.Table, error) {
	lookup := &versionLookup{cache: &b.versions}
	tbl, err := b.client.LoadTable(context.WithValue(ctx, versionLookupKey{}, lookup), escapeIdentifier(ident))
	switch {
	case errors.Is(err, errCachedVersion):
		return table.New(ident, lookup.found.Metadata, lookup.found.Location, nil, nil), nil
	case err != nil:
		return nil, err //nolint:wrapcheck // Catalog.LoadTable adds the context.
	}
	b.versions.Add(catalog.Version{Location: tbl.MetadataLocation(), Metadata: tbl.Metadata(), Bytes: lookup.bytes})
	return tbl, nil
}

// isCachedVersion reports whether body is the response to loadVersion, and has a cached version. A server need not
// write a file for each version, so the time and the size must match too. The order of the members may differ.
func isCachedVersion(req *http.Request, body []byte) bool {
	lookup, isLoad := req.Context().Value(versionLookupKey{}).(*versionLookup)
	var response struct {
		Location string          `json:"metadata-location"`
		Metadata json.RawMessage `json:"metadata"`
	}
	if !isLoad || metadatajson.Decode(body, &response) != nil {
		return false
	}
	lookup.bytes = len(response.Metadata)

	var updatedMs int64
	v, found := lookup.cache.Get(response.Location)
	if !found || metadatajson.Scan(bytes.NewReader(response.Metadata), metadatajson.Members{"last-updated-ms": &updatedMs}) != nil {
		return false
	}
	lookup.found = v
	return v.Bytes == lookup.bytes && v.Metadata.LastUpdatedMillis() == updatedMs
}
