package rest

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"strings"

	icecat "github.com/apache/iceberg-go/catalog"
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
	location = metadataFileInError.FindString(err.Error())
	if location == "" {
		return "", false, err
	}
	return location, false, nil
}

// Files uses only the operator's credentials, because a server vends none for a table that does not load.
func (b *backend) Files(ctx context.Context, _ string) *store.FS {
	return b.store.FS(ctx, nil).WithoutLocalFiles()
}

// PreviousMetadataLocation returns "", because the protocol has no such field.
func (b *backend) PreviousMetadataLocation(context.Context, table.Identifier) (string, error) {
	return "", nil
}

// CheckRepoint requires a table that does not load. The protocol has no compare-and-swap for the metadata location,
// and no writer can commit to such a table.
func (b *backend) CheckRepoint(ctx context.Context, ident table.Identifier, from string) error {
	switch location, loads, err := b.locate(ctx, ident); {
	case err != nil:
		return err
	case location != from:
		return catalog.MovedError(from)
	case loads:
		return catalog.ErrLoadsThroughServer
	}

	// The entry already has this name and location, so the request changes nothing. It only shows whether the
	// server would reject the registration that follows the removal of the entry.
	_, err := b.client.RegisterTable(withDelegation(ctx, false), ident, from)
	if err == nil || errors.Is(err, icecat.ErrTableAlreadyExists) {
		return nil
	}
	isDenied := errors.Is(err, icerest.ErrForbidden) || errors.Is(err, icerest.ErrUnauthorized)
	if !isDenied && strings.Contains(err.Error(), from) { // The server got as far as reading the lost file.
		return nil
	}
	return fmt.Errorf("the catalog would not register the table again, so its entry was kept: %w", err)
}

// Repoint removes the entry without purging its files, and registers the table again.
func (b *backend) Repoint(ctx context.Context, a *catalog.Attempt, from string, target *table.Table) error {
	err := b.CheckRepoint(ctx, a.Ident, from)
	if err != nil {
		return err
	}

	a.Sent.Store(true)
	if err = b.client.DropTable(ctx, escapeIdentifier(a.Ident)); err == nil {
		_, err = b.client.RegisterTable(withDelegation(ctx, false), a.Ident, target.MetadataLocation())
	}
	if err != nil {
		return fmt.Errorf("%w; no file was deleted; if the catalog no longer lists the table, register %s with any Iceberg client", err, target.MetadataLocation())
	}
	return nil
}
