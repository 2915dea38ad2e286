package maintenance

import (
	"cmp"
	"context"
	"time"

	"compactor/internal/catalog"
	"compactor/internal/catalog/registry"
	"compactor/internal/redact"
	"compactor/internal/runner"
)

// CatalogConfig tells [OpenCatalog] where an Iceberg catalog is, and how to authenticate to it and to its object
// stores.
type CatalogConfig struct {
	// Type is the kind of catalog: "rest", "sql" (SQLite or PostgreSQL), "glue" or "hive". If it is empty, it is
	// inferred from URI.
	Type string
	// Name selects one of the catalogs in the database of a SQL catalog. It may be empty if there is only one.
	Name string
	// URI is the catalog's address: the base URL of a REST catalog, the path of a SQLite file, a SQLAlchemy or JDBC
	// URI, or the thrift:// URIs of a Hive metastore. For Glue, it is optional and overrides the endpoint.
	URI string
	// Warehouse is the warehouse to request from a REST catalog, or the warehouse location of a SQL or Glue catalog.
	// For Glue, it may instead be the catalog ID.
	Warehouse string

	// Authentication for REST catalogs.
	Token           string // bearer token
	Credential      string // OAuth2 client credentials, as "id:secret"
	OAuth2ServerURI string // token endpoint; empty means the catalog's own
	Scope           string // OAuth2 scope; empty means "catalog"
	SigV4           bool   // sign requests with AWS credentials
	SigningName     string // SigV4 service name; empty means "execute-api"
	SigningRegion   string // SigV4 or Glue region; empty means the region in the AWS configuration
	CACert          string // PEM file with certificates to trust in addition to the system's
	ClientCert      string // PEM file with the certificate for mutual TLS, and with its key unless ClientKey is set
	ClientKey       string // PEM file with the private key of ClientCert

	// Timeout limits each catalog request. Zero means one minute.
	Timeout time.Duration
	// VersionRetention is how long a versioned S3 bucket keeps noncurrent versions. It applies if the bucket's lifecycle
	// rules cannot be read. The trash then copies files, unless this covers its grace period.
	VersionRetention time.Duration
	// Properties are Iceberg catalog and FileIO properties, such as s3.endpoint and s3.access-key-id.
	Properties map[string]string
}

// Catalog is a connection to an Iceberg catalog and its object stores. It is safe for concurrent use.
type Catalog struct {
	inner *catalog.Catalog
	// names holds the catalog's name and warehouse under their configuration keys, such as "catalog.warehouse". [New]
	// derives the default realm from them.
	names map[string]string
}

// OpenCatalog connects to an existing catalog. The caller must close the result. OpenCatalog leaves iceberg-go's
// FileIO registry unchanged, so the caller can also use iceberg-go directly.
func OpenCatalog(ctx context.Context, cfg CatalogConfig) (*Catalog, error) {
	var defaults runner.Budget
	o := defaults.CatalogOptions(catalog.Settings{
		Type: cmp.Or(cfg.Type, registry.InferType(cfg.URI)), Name: cfg.Name, URI: cfg.URI, Warehouse: cfg.Warehouse,
		Token: cfg.Token, Credential: cfg.Credential, OAuth2ServerURI: cfg.OAuth2ServerURI, Scope: cfg.Scope,
		SigV4: cfg.SigV4, SigningName: cfg.SigningName, SigningRegion: cfg.SigningRegion, CACert: cfg.CACert,
		ClientCert: cfg.ClientCert, ClientKey: cfg.ClientKey, Timeout: cfg.Timeout, Properties: cfg.Properties,
	})
	o.Storage.S3.VersionRetention = cfg.VersionRetention
	inner, err := registry.Open(ctx, o)
	if err != nil {
		return nil, redact.Error(err)
	}
	return &Catalog{inner: inner, names: map[string]string{"catalog.name": cfg.Name, "catalog.warehouse": cfg.Warehouse}}, nil
}

// Close releases the catalog's connections. Call it only after all steps that use the catalog have returned.
func (c *Catalog) Close() error { return c.inner.Close() }
