package testenv

import (
	"strconv"
	"testing"
)

// nessieVersion is the version that scripts/setup.sh installs.
const nessieVersion = "0.99.0"

// NewNessie starts a Nessie server on the shared S3 server and stops it when the test ends. It
// returns the lake whose catalog is Nessie's branch main, and the base URI of Nessie's own API.
// The catalog of another branch is CatalogURI followed by a slash and the name of the branch.
func NewNessie(tb testing.TB) (lake *Lake, api string) {
	tb.Helper()
	Integration(tb)
	jar := ToolPath(tb, "nessie-"+nessieVersion, "nessie-quarkus-runner.jar")
	lake = SharedLake(tb)
	server := newJava25Server(tb, "nessie")
	base := "http://" + loopback(server.ports.port(0))
	lake.CatalogURI, lake.Warehouse, lake.server = base+"/iceberg", "lake", server
	lake.anonymous = true

	const s3 = "-Dnessie.catalog.service.s3.default-options."
	server.spec.Args = append(server.spec.Args, "-Xmx768m",
		"-Dquarkus.http.host=127.0.0.1", "-Dquarkus.http.port="+strconv.Itoa(server.ports.port(0)),
		"-Dquarkus.management.host=127.0.0.1", "-Dquarkus.management.port="+strconv.Itoa(server.ports.port(1)),
		"-Dquarkus.otel.sdk.disabled=true", "-Dnessie.version.store.type=IN_MEMORY",
		"-Dnessie.catalog.default-warehouse=lake", "-Dnessie.catalog.warehouses.lake.location=s3://"+lake.Bucket+"/nessie",
		s3+"endpoint="+lake.S3Endpoint, s3+"region="+lake.Region, s3+"path-style-access=true",
		s3+"access-key=urn:nessie-secret:quarkus:lake", "-Dlake.name="+lake.AccessKey, "-Dlake.secret="+lake.SecretKey,
		"-jar", jar)
	server.ready = func() error { return probeHTTP(lake.CatalogURI + "/v1/config") }
	if err := server.startOrDestroy(nil); err != nil {
		tb.Fatalf("start Nessie: %v", err)
	}
	tb.Cleanup(server.destroy)
	return lake, base + "/api/v2"
}
