package rest

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"regexp"
	"strings"

	icecat "github.com/apache/iceberg-go/catalog"
	icerest "github.com/apache/iceberg-go/catalog/rest"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/catalog"
	"compactor/internal/catalog/httpapi"
	"compactor/internal/outcome"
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

// CheckRepoint tests whether the server would register a table that does not load, because Repoint may have to drop
// that table first. Nothing but the request itself shows whether a server overwrites the entry of a table that loads.
func (b *backend) CheckRepoint(ctx context.Context, ident table.Identifier, from string) error {
	loads, err := b.confirmLocation(ctx, ident, from)
	if err != nil || loads {
		return err
	}
	return b.checkRegistration(ctx, ident, from)
}

// confirmLocation returns a conflict unless the table's entry points to from, and reports whether the table loads.
func (b *backend) confirmLocation(ctx context.Context, ident table.Identifier, from string) (loads bool, _ error) {
	location, loads, err := b.locate(ctx, ident)
	if err == nil && location != from {
		err = catalog.MovedError(from)
	}
	return loads, err
}

// checkRegistration returns an error if the server would reject the registration that follows the removal of an entry.
// The entry already has the name ident and the location from, so the request changes nothing.
func (b *backend) checkRegistration(ctx context.Context, ident table.Identifier, from string) error {
	_, err := b.client.RegisterTable(withDelegation(ctx, false), ident, from)
	if err == nil || errors.Is(err, icecat.ErrTableAlreadyExists) || failedToRead(err, from) {
		return nil
	}
	return fmt.Errorf("the catalog would not register the table again, so its entry was kept: %w", err)
}

// failedToRead reports whether a request was permitted, and failed because the server could not read a metadata file.
func failedToRead(err error, location string) bool {
	isDenied := errors.Is(err, icerest.ErrForbidden) || errors.Is(err, icerest.ErrUnauthorized)
	return !isDenied && strings.Contains(err.Error(), location)
}

// Repoint registers the table with overwrite, right after it has confirmed the entry. If the server cannot overwrite, but
// keeps the files of a dropped table, Repoint drops and registers a table that does not load, to which no writer can
// commit. It leaves any other table alone.
func (b *backend) Repoint(ctx context.Context, a *catalog.Attempt, from string, target *table.Table) error {
	loads, err := b.confirmLocation(ctx, a.Ident, from)
	if err != nil {
		return err
	}

	var overwrite catalog.Attempt
	sendCtx := withOverwrite(httpapi.WithAttempt(withDelegation(ctx, false), &overwrite), icecat.ObjectNameFromIdent(a.Ident))
	if _, err = b.client.RegisterTable(sendCtx, escapeIdentifier(a.Ident), target.MetadataLocation()); err == nil {
		return nil
	}

	// Lakekeeper can overwrite, so it has a reason to refuse, such as a protected table. It must never get the drop
	// either: with soft deletion, the dropped table keeps its UUID, and the registration fails.
	status := int(overwrite.Status.Load())
	cannotOverwrite := !isLakekeeper(b.config) && (lacksOverwrite(status, err) || (!loads && failedToRead(err, from)))
	if cannotOverwrite && !loads && b.keepsDroppedFiles() {
		return b.dropAndRegister(ctx, a, from, target.MetadataLocation())
	}

	a.Sent.Store(overwrite.Sent.Load())
	a.Status.Store(int32(status))
	switch {
	case cannotOverwrite:
		return fmt.Errorf("%w, because it cannot register a table with overwrite (%w); if it is backed by a SQL, Glue or Hive catalog, configure that "+
			"catalog instead; otherwise do not drop the table before you have read %s, which says where and how %s can be registered: %w",
			catalog.ErrNotOverwritten, err, catalog.DropManual, target.MetadataLocation(), outcome.ErrSkipped)
	case status == http.StatusConflict:
		return fmt.Errorf("%w (%w); if the table is protected, turn its protection off for the repair, and do not drop it: %w",
			catalog.ErrNotOverwritten, err, outcome.ErrSkipped)
	}
	return err //nolint:wrapcheck // The caller wraps the error.
}

// keepsDroppedFiles reports whether the server is known to leave the files of a dropped table alone unless it is asked
// to purge. Those are Nessie, Polaris, and the servers without a path prefix, such as Iceberg's reference server. Unity
// Catalog deletes the files of a managed table in any case, and always has a prefix.
func (b *backend) keepsDroppedFiles() bool {
	isNessie := b.server.Overrides["nessie.is-nessie-catalog"] == "true"
	isPolaris := b.server.Defaults["default-base-location"] != ""
	isUnity := strings.Contains(b.settings.URI, "/unity-catalog/")
	return !isUnity && (isNessie || isPolaris || b.config["prefix"] == "")
}

// lacksOverwrite reports whether the response to a registration shows that the server does not implement overwrite.
// Older servers ignore the field and report the existing table, and Iceberg Java reports an unsupported operation.
func lacksOverwrite(status int, err error) bool {
	switch status {
	case http.StatusConflict:
		return strings.Contains(err.Error(), "AlreadyExists")
	case http.StatusBadRequest, http.StatusNotAcceptable, http.StatusNotImplemented:
		return strings.Contains(strings.ToLower(err.Error()), "overwrite")
	}
	return false
}

// dropAndRegister removes the entry that points to from without purging its files, and registers the file to instead.
func (b *backend) dropAndRegister(ctx context.Context, a *catalog.Attempt, from, to string) error {
	err := b.checkRegistration(ctx, a.Ident, from)
	if err != nil {
		return err
	}

	a.Sent.Store(true)
	if err = b.client.DropTable(ctx, escapeIdentifier(a.Ident)); err == nil {
		_, err = b.client.RegisterTable(withDelegation(ctx, false), a.Ident, to)
	}
	if err != nil {
		return fmt.Errorf("%w; no file was deleted; if the catalog no longer lists the table, register %s with any Iceberg client", err, to)
	}
	return nil
}
