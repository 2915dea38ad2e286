package testenv

import (
	"cmp"
	_ "embed" // For the launcher.
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// The releases of Trino that scripts/setup.sh installs.
const (
	TrinoRelease   = "476"
	TrinoV3Release = "483" // Supports format version 3.
)

//go:embed trino/Launcher.java
var trinoLauncher []byte

// jvmStartTimeout bounds the start of a large Java server on a busy machine.
const jvmStartTimeout = 5 * time.Minute

// Trino is a single-node Trino server whose catalog "lake" is the REST catalog of a Lake.
type Trino struct {
	uri string
}

// NewTrino starts a server that stops when the test ends. The Iceberg connector runs with its defaults.
func NewTrino(tb testing.TB, release string, lake *Lake) *Trino {
	tb.Helper()
	Integration(tb)
	home := ToolPath(tb, "trino-"+release)
	server := newJava25Server(tb, "trino")
	port := server.ports.port(0)
	trino := &Trino{uri: "http://" + loopback(port)}

	catalogs := filepath.Join(server.dir, "catalogs")
	connector := strings.Join([]string{
		"connector.name=iceberg", "iceberg.catalog.type=rest", "iceberg.rest-catalog.uri=" + lake.CatalogURI,
		"fs.native-s3.enabled=true", "s3.endpoint=" + lake.S3Endpoint, "s3.region=" + lake.Region, "s3.path-style-access=true",
		"s3.aws-access-key=" + lake.AccessKey, "s3.aws-secret-key=" + lake.SecretKey,
	}, "\n")
	config := strings.Join([]string{
		"node.environment=test", "node.bind-ip=127.0.0.1", "node.internal-address=127.0.0.1",
		fmt.Sprint("http-server.http.port=", port), "http-server.log.enabled=false", "discovery.uri=" + trino.uri,
		"plugin.dir=" + filepath.Join(home, "plugin"), "catalog.config-dir=" + catalogs,
	}, "\n")
	setupErr := errors.Join(
		os.Mkdir(catalogs, 0o700),
		os.WriteFile(filepath.Join(server.dir, "Launcher.java"), trinoLauncher, 0o600),
		os.WriteFile(filepath.Join(catalogs, "lake.properties"), []byte(connector), 0o600),
		os.WriteFile(filepath.Join(server.dir, "config.properties"), []byte(config), 0o600),
	)

	server.spec.Args = append(server.spec.Args, "-Xmx2g", "-Djdk.attach.allowAttachSelf=true", "-Dconfig=config.properties",
		"-cp", filepath.Join(home, "lib", "*"), "--add-modules=jdk.incubator.vector", "Launcher.java", release)
	server.ready = func() error {
		// Queries that arrive earlier fail, at a cost that slows down the start.
		log, err := os.ReadFile(server.spec.Log)
		if !strings.Contains(string(log), "SERVER STARTED") {
			return errors.Join(errors.New("still starting"), err)
		}
		_, err = trino.Query("SELECT 1")
		return err
	}
	if err := server.startOrDestroy(setupErr); err != nil {
		tb.Fatalf("start Trino: %v", err)
	}
	tb.Cleanup(server.destroy)
	return trino
}

// newJava25Server prepares a JVM that is tuned for a short life on few cores.
func newJava25Server(tb testing.TB, name string) *server {
	tb.Helper()
	java := ToolPath(tb, "java-"+javaVersion, "lib", "jvm", "bin", "java")
	server, err := newServer(name, nil)
	if err != nil {
		tb.Fatal(err)
	}
	server.startTimeout = jvmStartTimeout
	server.spec.Path = java
	server.spec.Args = []string{"-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-XX:ReservedCodeCacheSize=256m", "-Djava.io.tmpdir=" + server.dir}
	return server
}

// trinoPage is one response of Trino's client protocol.
type trinoPage struct {
	NextURI string            `json:"nextUri"`
	Data    []json.RawMessage `json:"data"`
	Error   *struct {
		Name    string `json:"errorName"`
		Message string `json:"message"`
	} `json:"error"`
}

// errNoTrinoNodes means that Trino could not schedule a statement.
var errNoTrinoNodes = errors.New("no node is available")

// Query runs a statement and returns each row as a JSON array. A new server accepts statements some seconds before
// its node has announced itself and its catalogs, so Query repeats a statement that found no node.
func (t *Trino) Query(statement string) (rows []string, err error) {
	timeout := WaitUntil(time.Minute, "Trino's node", func() error {
		if rows, err = t.queryOnce(statement); errors.Is(err, errNoTrinoNodes) {
			return err
		}
		return nil
	})
	return rows, cmp.Or(timeout, err)
}

func (t *Trino) queryOnce(statement string) ([]string, error) {
	var rows []string
	page, err := t.fetch(http.MethodPost, t.uri+"/v1/statement", statement)
	for err == nil {
		for _, row := range page.Data {
			rows = append(rows, string(row))
		}
		if page.NextURI == "" {
			return rows, nil
		}
		page, err = t.fetch(http.MethodGet, page.NextURI, "")
	}
	return nil, fmt.Errorf("%s: %w", statement, err)
}

func (t *Trino) fetch(method, uri, body string) (page trinoPage, err error) {
	request, err := http.NewRequest(method, uri, strings.NewReader(body))
	if err != nil {
		return page, err
	}
	request.Header.Set("X-Trino-User", "test")
	request.Header.Set("X-Trino-Catalog", "lake")
	request.Header.Set("X-Trino-Client-Capabilities", "PARAMETRIC_DATETIME") // Otherwise times are rounded to milliseconds.

	response, err := (&http.Client{Timeout: jvmStartTimeout}).Do(request)
	if err != nil {
		return page, err
	}
	content, err := io.ReadAll(response.Body)
	if err := errors.Join(err, response.Body.Close()); err != nil {
		return page, err
	}
	if response.StatusCode != http.StatusOK {
		return page, fmt.Errorf("%s: %s", response.Status, content)
	}

	if err := json.Unmarshal(content, &page); err != nil {
		return page, err
	}
	switch {
	case page.Error == nil:
		return page, nil
	case page.Error.Name == "NO_NODES_AVAILABLE":
		return page, errNoTrinoNodes
	default:
		return page, errors.New(page.Error.Message)
	}
}
