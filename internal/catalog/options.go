package catalog

import (
	"time"

	"github.com/rs/zerolog"

	"compactor/internal/store"
)

// DefaultTimeout bounds a request to the catalog that has no deadline of its own.
const DefaultTimeout = time.Minute

// DefaultName is the name of a catalog that the operator has not named.
const DefaultName = "default"

// Settings identifies a catalog and how to connect to it. The caller validates the values.
type Settings struct {
	Type            string // a Type.Name; empty means rest
	Name            string // SQL: the catalog_name of its rows; empty: the only one in the database
	URI             string // REST: base URL; SQL: SQLite path, SQLAlchemy or JDBC URI; Hive: thrift:// URIs; Glue: endpoint, normally empty
	Warehouse       string // REST: the server's warehouse; SQL: location of new tables; Glue: that location or a catalog ID
	Credential      string // REST: id:secret for OAuth2 client credentials
	Token           string // REST: a bearer token
	CredentialFile  string // REST: the file that Credential was read from, if any; it is read again for each new token
	TokenFile       string // REST: the file that Token was read from, if any; it is read again if the token is rejected
	OAuth2ServerURI string // REST: token endpoint; empty: the catalog's own
	Scope           string // REST: OAuth2 scope; empty: "catalog"
	SigV4           bool   // REST: sign requests with AWS credentials
	SigningName     string // REST: service to sign for; empty: "execute-api"
	SigningRegion   string // REST and Glue: region to sign for; empty: the AWS configuration's
	CACert          string // REST: PEM file with certificates to trust in addition to the system's
	ClientCert      string // REST: PEM file with the certificate that this client presents, and with its key unless ClientKey is set
	ClientKey       string // REST: PEM file with the private key of ClientCert
	MustExist       bool   // SQL: never create a SQLite database or accept a new catalog name
	// Timeout bounds each request that has no earlier deadline; 0 means DefaultTimeout.
	Timeout time.Duration
	// Properties are passed to the catalog client and to the store.
	Properties map[string]string
}

// Options configures Open.
type Options struct {
	Catalog   Settings
	Storage   store.Options
	UserAgent string // sent to REST catalogs; empty: the client library's

	// Log receives warnings about ignored properties. The zero value discards them.
	Log zerolog.Logger
}
