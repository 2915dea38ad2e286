package testenv

import (
	"testing"
)

// lakeBucket is part of the absolute paths in the tables that are saved as test data.
const lakeBucket = "reference"

// Lake is an S3 server and an Iceberg REST catalog that share a bucket. By default they are MinIO
// and the reference catalog, which accepts any credentials, or none.
type Lake struct {
	S3Endpoint string // http://host:port
	CatalogURI string // http://host:port
	Warehouse  string // s3://bucket
	Bucket     string
	AccessKey  string
	SecretKey  string
	Region     string
	StoreDir   string // MinIO's directory
	// Namespace is a name that no other test uses. The namespace does not exist yet.
	Namespace string

	// The processes of the catalog and of the object store. They are nil if another process owns them.
	server, store *server

	anonymous bool // The catalog has no OAuth2 endpoint.
}

// CatalogCredential returns the OAuth2 client credential for the catalog, or "" if it takes none.
func (l *Lake) CatalogCredential() string {
	if l.anonymous {
		return ""
	}
	return l.AccessKey + ":" + l.SecretKey
}

// Properties returns the iceberg-go properties for the catalog and its object store.
func (l *Lake) Properties() map[string]string {
	return map[string]string{
		"type": "rest", "uri": l.CatalogURI, "warehouse": l.Warehouse, "credential": l.AccessKey + ":" + l.SecretKey,
		"s3.endpoint": l.S3Endpoint, "s3.region": l.Region,
		"s3.access-key-id": l.AccessKey, "s3.secret-access-key": l.SecretKey,
	}
}

// SharedLake returns the shared lake with a unique namespace. Tests must not stop it, and must use
// a Proxy to count requests. The namespace is dropped when the test ends.
func SharedLake(tb testing.TB) *Lake {
	tb.Helper()
	SkipIfShort(tb)
	lake, err := shared.defaultLake()
	if err != nil {
		tb.Fatalf("start shared lake: %v", err)
	}

	own := lake.forTest()
	catalogURI, namespace := own.CatalogURI, own.Namespace // Tests modify their copy.
	tb.Cleanup(func() { dropNamespaces(catalogURI, namespace) })
	return own
}

// NewLake starts a dedicated lake and destroys it when the test ends.
func NewLake(tb testing.TB) *Lake {
	tb.Helper()
	SkipIfShort(tb)
	lake, err := startLake()
	if err != nil {
		tb.Fatalf("start lake: %v", err)
	}
	tb.Cleanup(lake.destroy)
	return lake.forTest()
}

// forTest returns a copy of l with a unique namespace.
func (l *Lake) forTest() *Lake {
	clone := *l
	clone.Namespace = "ns_" + randomName(12)
	return &clone
}

// Pid returns the process id of a catalog that this process started, or 0 when it is stopped or
// belongs to another process.
func (l *Lake) Pid() int { return l.server.Pid() }

// Kill9 kills the catalog of a dedicated lake with SIGKILL.
func (l *Lake) Kill9(tb testing.TB) {
	tb.Helper()
	if l.server == nil {
		tb.Fatal("kill lake: it belongs to another process")
	}
	l.server.stopWith((*process).kill) // The data is temporary, so no graceful shutdown is needed.
}

// Start restarts a killed catalog with the same ports and data, and waits until it is ready.
func (l *Lake) Start(tb testing.TB) {
	tb.Helper()
	if l.server == nil {
		tb.Fatal("start lake: it belongs to another process")
	}
	if err := l.server.start(); err != nil {
		tb.Fatalf("start lake: %v", err)
	}
}

func startLake() (*Lake, error) {
	lake, err := startMinIO()
	if err != nil {
		return nil, err
	}
	if err := lake.startReference(); err != nil {
		lake.store.destroy()
		return nil, err
	}
	return lake, nil
}

func (l *Lake) destroy() {
	l.server.destroy()
	l.store.destroy()
}
