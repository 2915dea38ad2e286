package testenv

import (
	_ "embed"
	"os"
	"path/filepath"
	"strconv"
	"testing"
)

//go:embed reference/Launcher.java
var referenceLauncher []byte

// EachCatalog runs test as a subtest against each REST catalog, with a unique namespace.
func EachCatalog(t *testing.T, test func(t *testing.T, lake *Lake)) {
	t.Helper()
	SkipIfShort(t)
	t.Run("reference", func(t *testing.T) { test(t, SharedLake(t)) })
	t.Run("lakekeeper", func(t *testing.T) { test(t, NewLakekeeper(t, LakekeeperOptions{})) })
}

// startReference gives l the reference REST catalog, which Iceberg's own clients are tested against.
func (l *Lake) startReference() error {
	libraries, err := cachePath("reference-catalog")
	if err != nil {
		return err
	}
	server, err := newServer("reference", nil)
	if err != nil {
		return err
	}

	port := server.ports.port(0)
	l.CatalogURI, l.server = "http://"+loopback(port), server
	server.spec.Path = filepath.Join(JavaHome(), "bin", "java")
	server.spec.Args = []string{
		"-Xmx512m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-XX:-UsePerfData", // Tuned for a short run on a busy machine.
		"-Djava.io.tmpdir=" + server.dir, "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn", "-Dport=" + strconv.Itoa(port),
		"-cp", filepath.Join(libraries, "*"), "Launcher.java",

		"uri=jdbc:sqlite:tables.db", "jdbc.schema-version=V1", "jdbc.synchronous=OFF",
		"clients=1", // Concurrent writes to SQLite fail.
		"warehouse=" + l.Warehouse, "io-impl=org.apache.iceberg.aws.s3.S3FileIO",
		"s3.endpoint=" + l.S3Endpoint, "s3.path-style-access=true", "client.region=" + l.Region,
	}
	server.spec.Env = []string{
		"AWS_ACCESS_KEY_ID=" + l.AccessKey, "AWS_SECRET_ACCESS_KEY=" + l.SecretKey,
		"AWS_REQUEST_CHECKSUM_CALCULATION=when_required", // Garage rejects the Java SDK's checksum trailers.
	}

	server.ready = func() error { return probeHTTP(l.CatalogURI + "/v1/namespaces") }
	return server.startOrDestroy(os.WriteFile(filepath.Join(server.dir, "Launcher.java"), referenceLauncher, 0o600))
}
