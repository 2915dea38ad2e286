// Package metastore loads and commits tables for catalogs that store only a pointer to each table's
// metadata file. The client validates a commit, writes the next file and swaps the pointer; see
// docs/adr/0001-guarded-commit-outside-the-library.md.
package metastore

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"strings"

	icecat "github.com/apache/iceberg-go/catalog"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/catalog"
	"compactor/internal/iceberg/metadatafile"
	"compactor/internal/iceberg/metadatajson"
	"compactor/internal/store"
	"compactor/internal/store/backends"
)

// ViewType is the table type of a view in the Hive Metastore and in Glue.
const ViewType = "VIRTUAL_VIEW"

// Pointers is what differs between metastores.
type Pointers interface {
	catalog.OutageDetector

	// ReadPointer returns a table's current pointer, or an error that wraps ErrNoSuchTable. For a table of another
	// format, that error also wraps catalog.ErrNotIceberg.
	ReadPointer(ctx context.Context, ident table.Identifier) (Pointer, error)
	// IsRejection reports whether an error from Swap proves that the metastore did not apply it.
	IsRejection(err error) bool
	// LeftFileUnused reports whether the error of a Swap that was sent proves that nothing ever pointed at the new
	// file, which is then deleted. A conflict is no proof if a proxy or the server may repeat an accepted request.
	LeftFileUnused(err error) bool
}

// Pointer is a table's entry in a metastore at the time it was read.
type Pointer struct {
	// Location is the table's current metadata file.
	Location string
	// Previous is the metadata file before the last commit, or "".
	Previous string
	// EntryID is as in catalog.Catalog.EntryID.
	EntryID string
	// Swap atomically points the entry at next, the file that holds meta. It changes nothing else,
	// apart from the previous location and any summary of meta that the entry keeps.
	// If the entry was modified concurrently, the error wraps ErrCommitFailed.
	// It never retries, and marks the attempt as sent before the metastore can receive the request.
	Swap func(ctx context.Context, a *catalog.Attempt, next string, meta table.Metadata) error
}

// Tables implements all of catalog.Backend except Connect and Close. It is safe for concurrent use.
type Tables struct {
	client     icecat.Catalog
	pointers   Pointers
	store      *backends.Store
	properties map[string]string
	versions   catalog.VersionCache
}

// NewTables returns the tables that client lists. properties alone configure their FileIO.
func NewTables(client icecat.Catalog, pointers Pointers, storage *backends.Store, properties map[string]string) *Tables {
	return &Tables{client: client, pointers: pointers, store: storage, properties: properties}
}

// ClientProperties returns a new map with the operator's properties and the warehouse.
func ClientProperties(s catalog.Settings) map[string]string {
	properties := map[string]string{}
	maps.Copy(properties, s.Properties)
	if s.Warehouse != "" {
		properties["warehouse"] = s.Warehouse
	}
	return properties
}

// Client returns the iceberg-go catalog.
func (t *Tables) Client() icecat.Catalog { return t.client }

// Context returns ctx.
func (t *Tables) Context(ctx context.Context) context.Context { return ctx }

// IsMetastore returns true. It may be called on a nil *Tables, before the backend has connected.
func (t *Tables) IsMetastore() bool { return true }

// readPointer returns a table's current pointer, and marks an error that shows an outage.
func (t *Tables) readPointer(ctx context.Context, ident table.Identifier) (Pointer, error) {
	pointer, err := t.pointers.ReadPointer(ctx, ident)
	return pointer, catalog.MarkOutage(t.pointers, err)
}

// TableExists reports whether ident names a table.
func (t *Tables) TableExists(ctx context.Context, ident table.Identifier) (bool, error) {
	_, err := t.readPointer(ctx, ident)
	if errors.Is(err, icecat.ErrNoSuchTable) {
		return false, nil
	}
	return err == nil, err
}

// LoadTable always asks the catalog for a table's current version, but does not read the file of a
// cached version again.
func (t *Tables) LoadTable(ctx context.Context, ident table.Identifier) (*table.Table, store.Config, error) {
	pointer, err := t.readPointer(ctx, ident)
	switch {
	case errors.Is(err, catalog.ErrNotIceberg): // The name exists, so the table must not pass for dropped.
		return nil, nil, catalog.ErrNotIceberg
	case err != nil:
		return nil, nil, err
	case pointer.Location == "":
		return nil, nil, errors.New("the entry has no metadata location")
	}

	v, err := t.readVersion(ctx, pointer.Location)
	if err != nil {
		if !strings.Contains(err.Error(), pointer.Location) {
			err = fmt.Errorf("%s: %w", pointer.Location, err)
		}
		return nil, nil, err
	}
	meta, err := metadatajson.ResolveDefaults(v.Metadata, func() ([]byte, error) { return v.Document, nil })
	if err != nil {
		return nil, nil, err
	}
	return table.New(ident, meta, v.Location, nil, nil), store.Config{"": t.properties}, nil
}

// readVersion parses the metadata file at location, subject to store.WithReadLimit.
func (t *Tables) readVersion(ctx context.Context, location string) (catalog.Version, error) {
	if v, found := t.versions.Get(location); found {
		return v, nil
	}
	if err := backends.CheckScheme(location); err != nil {
		return catalog.Version{}, err
	}

	document, err := metadatafile.Read(t.Files(ctx, location), location)
	if err != nil {
		return catalog.Version{}, err
	}
	meta, err := metadatajson.Parse(document)
	if err != nil {
		return catalog.Version{}, catalog.ExplainUnsupported(err, document)
	}
	v := catalog.Version{Location: location, Metadata: meta, Bytes: len(document), Document: document}
	t.versions.Add(v)
	return v, nil
}

// LoadHeader reads the start of a table's current metadata file.
func (t *Tables) LoadHeader(ctx context.Context, ident table.Identifier) (*metadatafile.Header, error) {
	location, err := t.MetadataLocation(ctx, ident)
	if err != nil {
		return nil, err
	}
	if location == "" {
		return nil, fmt.Errorf("%w: the entry has no metadata location", icecat.ErrNoSuchTable)
	}

	header, err := metadatafile.ReadHeader(t.Files(ctx, location), location)
	if err == nil && header == nil {
		return nil, &catalog.MetadataFileError{Location: location, Err: fmt.Errorf("%w: %s is missing or corrupt", table.ErrInvalidMetadata, location)}
	}
	return header, err
}

// EntryID identifies a table's entry.
func (t *Tables) EntryID(ctx context.Context, ident table.Identifier) (string, error) {
	pointer, err := t.readPointer(ctx, ident)
	return pointer.EntryID, err
}

// NewEntryID joins the values that identify an entry. They must not include credentials.
func NewEntryID(parts ...string) string { return strings.Join(parts, "\x00") }
