package rest

import (
	"context"
	"errors"
	"fmt"
	"regexp"

	icerest "github.com/apache/iceberg-go/catalog/rest"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/catalog"
	"compactor/internal/store"
)

// metadataFileInError finds the location in the error of a server, which does not otherwise reveal it.
var metadataFileInError = regexp.MustCompile(`\w+://[^\s"']+\.metadata\.json(?:\.gz)?`)

// MetadataLocation returns the file that a table's entry points to. If the table does not load, that is
// the file which the server's error names.
func (b *backend) MetadataLocation(ctx context.Context, ident table.Identifier) (string, error) {
	location, _, err := b.locate(ctx, ident)
	return location, err
}

func (b *backend) locate(ctx context.Context, ident table.Identifier) (location string, loads bool, _ error) {
	ctx, cancel := b.WithTimeout(ctx)
	defer cancel()

	tbl, _, err := b.LoadTable(ctx, ident)
	if err == nil {
		return tbl.MetadataLocation(), true, nil
	}
	if location = metadataFileInError.FindString(err.Error()); location == "" {
		return "", false, err
	}
	return location, false, nil
}

// Files uses only the operator's credentials, because a server vends none for a table that does not load.
func (b *backend) Files(ctx context.Context, _ string) *store.FS {
	return b.store.FS(ctx, nil).WithoutLocalFiles()
}

// Repoint removes the entry without purging its files, and registers the table again. The protocol has
// no compare-and-swap for this, so the table must be one that does not load: no writer can commit to it.
func (b *backend) Repoint(ctx context.Context, a *catalog.Attempt, from string, target *table.Table) error {
	switch location, loads, err := b.locate(ctx, a.Ident); {
	case err != nil:
		return err
	case location != from:
		return catalog.MovedError(from)
	case loads:
		return catalog.ErrLoadsThroughServer
	}

	// The name is taken, so this request only shows whether the server would refuse the one that counts.
	_, err := b.client.RegisterTable(ctx, a.Ident, target.MetadataLocation())
	if err == nil || errors.Is(err, icerest.ErrEndpointNotSupported) || errors.Is(err, icerest.ErrForbidden) || errors.Is(err, icerest.ErrUnauthorized) {
		return err //nolint:wrapcheck // The caller wraps the error.
	}

	a.Sent.Store(true)
	if err = b.client.DropTable(ctx, escapeIdentifier(a.Ident)); err == nil {
		_, err = b.client.RegisterTable(ctx, a.Ident, target.MetadataLocation())
	}
	if err != nil {
		return fmt.Errorf("%w; no file was deleted; if the catalog no longer lists the table, register %s with any Iceberg client", err, target.MetadataLocation())
	}
	return nil
}
