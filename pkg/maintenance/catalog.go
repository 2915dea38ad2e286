package maintenance

import (
	"context"
	"iter"
	"time"

	icebergcatalog "github.com/apache/iceberg-go/catalog"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/catalog"
	"compactor/internal/catalog/registry"
	"compactor/internal/iceberg/metadatafile"
	"compactor/internal/store"
)

// Catalog loads tables and commits to them. [CatalogClient] documents the methods. Other implementations
// must wrap that one, because steps depend on the FileIO of its tables and on its classification of
// commit errors.
type Catalog interface {
	LoadTable(ctx context.Context, ident table.Identifier) (*table.Table, error)
	LoadHeader(ctx context.Context, ident table.Identifier) (*TableHeader, error)
	EntryID(ctx context.Context, ident table.Identifier) (string, error)
	ListTables(ctx context.Context, namespace table.Identifier) iter.Seq2[table.Identifier, error]
	Walk(ctx context.Context, within func(namespace table.Identifier) bool) iter.Seq2[table.Identifier, error]
	IsMetastore() bool
	CanCommit(tbl *table.Table) error
	CheckAtomicCommits(ctx context.Context, ident table.Identifier) error
	CommitTable(ctx context.Context, ident table.Identifier, reqs []table.Requirement, updates []table.Update) (table.Metadata, string, error)
}

// CatalogConfig configures OpenCatalog.
type CatalogConfig struct {
	Type      string // "rest" (the default), "sql" (SQLite or PostgreSQL), "glue" or "hive"
	Name      string // name of a SQL catalog; empty means the only one in the database
	URI       string // REST base URL, SQLite file path, SQLAlchemy or JDBC URI, Hive thrift:// URIs, or optional Glue endpoint
	Warehouse string // REST warehouse, location of new SQL or Glue tables, or Glue catalog ID

	// Authentication for REST catalogs.
	Token           string // bearer token
	Credential      string // OAuth2 client credentials, as "id:secret"
	OAuth2ServerURI string // token endpoint; empty means the catalog's own
	Scope           string // OAuth2 scope; empty means "catalog"
	SigV4           bool   // sign requests with AWS credentials
	SigningName     string // SigV4 service name; empty means "execute-api"
	SigningRegion   string // SigV4 or Glue region; empty means the region in the AWS configuration
	CACert          string // PEM file with certificates to trust in addition to the system's

	// Create allows a new SQLite database or a new SQL catalog name. PostgreSQL tables are never created.
	Create bool
	// Timeout limits each catalog request. Zero means one minute.
	Timeout time.Duration
	// Properties are Iceberg catalog and FileIO properties, such as s3.endpoint and s3.access-key-id.
	Properties map[string]string
}

// CatalogClient is a connection to an Iceberg catalog and its object stores. It implements Catalog
// and is safe for concurrent use.
type CatalogClient struct {
	inner *catalog.Catalog
}

var _ Catalog = (*CatalogClient)(nil)

// OpenCatalog connects to a catalog. The caller must close the returned client.
//
// The first call replaces iceberg-go's process-wide FileIO registrations for local files, S3, GCS and
// Azure. After that, the application's own iceberg-go calls that open storage fail unless their context
// comes from [CatalogClient.Context]. Tables from [CatalogClient.LoadTable] work with any context.
func OpenCatalog(ctx context.Context, cfg CatalogConfig) (*CatalogClient, error) {
	store.Register()
	inner, err := registry.Open(ctx, catalog.Options{Catalog: catalog.Settings{
		Type: cfg.Type, Name: cfg.Name, URI: cfg.URI, Warehouse: cfg.Warehouse,
		Token: cfg.Token, Credential: cfg.Credential, OAuth2ServerURI: cfg.OAuth2ServerURI, Scope: cfg.Scope,
		SigV4: cfg.SigV4, SigningName: cfg.SigningName, SigningRegion: cfg.SigningRegion, CACert: cfg.CACert,
		Timeout: cfg.Timeout, Properties: cfg.Properties, MustExist: !cfg.Create,
	}})
	if err != nil {
		return nil, err
	}
	return &CatalogClient{inner: inner}, nil
}

// Close releases the client's connections. Its tables must not be used afterward.
func (c *CatalogClient) Close() error { return c.inner.Close() }

// Type returns "rest", "sql", "glue" or "hive".
func (c *CatalogClient) Type() string { return c.inner.Type() }

// IsMetastore reports whether the client, rather than a server, writes the metadata files of tables.
func (c *CatalogClient) IsMetastore() bool { return c.inner.IsMetastore() }

// LoadTable loads a table's current metadata. It always asks the catalog. If the table does not exist, the
// error wraps iceberg-go's catalog.ErrNoSuchTable.
func (c *CatalogClient) LoadTable(ctx context.Context, ident table.Identifier) (*table.Table, error) {
	return c.inner.LoadTable(ctx, ident)
}

// TableHeader holds the UUID, Location and Properties of a table, and the Path of its metadata file.
type TableHeader = metadatafile.Header

// LoadHeader is like LoadTable, but requests neither storage credentials nor the table's history.
func (c *CatalogClient) LoadHeader(ctx context.Context, ident table.Identifier) (*TableHeader, error) {
	return c.inner.LoadHeader(ctx, ident)
}

// EntryID returns an opaque string that identifies a table's catalog entry. A Glue resource link has the ID
// of its target, whereas a second registration of the table has its own.
func (c *CatalogClient) EntryID(ctx context.Context, ident table.Identifier) (string, error) {
	return c.inner.EntryID(ctx, ident)
}

// CanCommit returns an error if no commit to tbl can succeed. It sends no request.
func (c *CatalogClient) CanCommit(tbl *table.Table) error { return c.inner.CanCommit(tbl) }

// CheckAtomicCommits returns an error if the server cannot guarantee a compare-and-swap for the table.
// It sends requests only to a Hive Metastore, and changes nothing.
func (c *CatalogClient) CheckAtomicCommits(ctx context.Context, ident table.Identifier) error {
	return c.inner.CheckAtomicCommits(ctx, ident)
}

// CommitTable sends one commit request and never retries it. It returns the new metadata and its
// location. An error does not necessarily mean that the commit was not applied.
func (c *CatalogClient) CommitTable(
	ctx context.Context, ident table.Identifier, reqs []table.Requirement, updates []table.Update,
) (table.Metadata, string, error) {
	return c.inner.CommitTable(ctx, ident, reqs, updates)
}

// ListTables yields the tables in a namespace. The sequence ends after an error.
func (c *CatalogClient) ListTables(ctx context.Context, namespace table.Identifier) iter.Seq2[table.Identifier, error] {
	return c.inner.ListTables(ctx, namespace)
}

// Walk yields the tables of all namespaces, recursively, for which within returns true.
func (c *CatalogClient) Walk(ctx context.Context, within func(namespace table.Identifier) bool) iter.Seq2[table.Identifier, error] {
	return c.inner.Walk(ctx, within)
}

// Iceberg returns the underlying iceberg-go catalog, for operations such as creating tables. Call it
// with a context from Context. Tables that are passed to a Maintainer must come from LoadTable.
func (c *CatalogClient) Iceberg() icebergcatalog.Catalog { return c.inner.Client() }

// Context returns a child of ctx that lets iceberg-go calls use this client's storage configuration.
func (c *CatalogClient) Context(ctx context.Context) context.Context { return c.inner.Context(ctx) }
