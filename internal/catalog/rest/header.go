package rest

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"

	icecat "github.com/apache/iceberg-go/catalog"
	icerest "github.com/apache/iceberg-go/catalog/rest"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/catalog"
	"compactor/internal/iceberg/metadatafile"
	"compactor/internal/iceberg/metadatajson"
	"compactor/internal/redact"
	"compactor/internal/tablename"
)

// iceberg-go has no request for a part of a table. LoadHeader therefore lets it address and authenticate a
// load request, which the transport narrows and whose response the transport consumes.

// headerLoad travels in the context of such a request.
type headerLoad struct {
	query  string // replaces the query of the request
	header metadatafile.Header
}

type headerLoadKey struct{}

// errHeaderRead ends a load request whose response was decoded into a header.
var errHeaderRead = errors.New("the response was consumed")

// maxDrainedBytes is how much of the rest of a response is read to keep its connection open.
const maxDrainedBytes = 1 << 20

// LoadHeader first declines the table's history. That parameter is optional, and some servers fail because of it: those
// that are built on Iceberg Java cannot leave out a snapshot that has statistics.
func (b *backend) LoadHeader(ctx context.Context, ident table.Identifier) (*metadatafile.Header, error) {
	header, err := b.loadHeader(ctx, ident, "snapshots=refs")
	if err != nil && ctx.Err() == nil && mayBeCausedByQuery(err) {
		header, err = b.loadHeader(ctx, ident, "")
	}
	if err == nil {
		return header, nil
	}

	if location := metadataFileInError.FindString(err.Error()); location != "" {
		return nil, &catalog.MetadataFileError{Location: location, Err: err}
	}
	return nil, err
}

func (b *backend) loadHeader(ctx context.Context, ident table.Identifier, query string) (*metadatafile.Header, error) {
	load := &headerLoad{query: query}
	_, err := b.client.LoadTable(context.WithValue(ctx, headerLoadKey{}, load), escapeIdentifier(ident))
	if !errors.Is(err, errHeaderRead) {
		return nil, cmp.Or(err, table.ErrInvalidMetadata)
	}
	return &load.header, nil
}

// mayBeCausedByQuery reports whether a load that has failed with err could succeed with other parameters.
func mayBeCausedByQuery(err error) bool {
	unrelated := []error{icecat.ErrNoSuchTable, catalog.ErrNotIceberg, icerest.ErrForbidden, icerest.ErrUnauthorized, errThrottled}
	return !slices.ContainsFunc(unrelated, func(target error) bool { return errors.Is(err, target) })
}

// EntryID sends no request, because the protocol has no links.
func (b *backend) EntryID(_ context.Context, ident table.Identifier) (string, error) {
	return redact.Address(b.settings.URI) + " " + b.settings.Warehouse + " " + tablename.String(ident), nil
}

// headerLoadOf returns the headerLoad that has sent req, or nil.
func headerLoadOf(req *http.Request) *headerLoad {
	load, _ := req.Context().Value(headerLoadKey{}).(*headerLoad)
	return load
}

// readHeader decodes and closes the body of a load response. On success, it returns errHeaderRead.
func readHeader(body io.ReadCloser, header *metadatafile.Header) error {
	defer body.Close() //nolint:errcheck // Nothing more is needed from the connection.
	if err := metadatajson.Scan(body, metadatajson.Members{"metadata-location": &header.Path, "metadata": header.Members()}); err != nil {
		return fmt.Errorf("read response: %w", err)
	}
	_, _ = io.CopyN(io.Discard, body, maxDrainedBytes)
	return errHeaderRead
}
