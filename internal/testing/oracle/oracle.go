// Package oracle reads and writes tables with Iceberg Java, the judge of what a table means.
// It needs no Spark, and runs in the integration tier.
package oracle

import (
	"errors"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"compactor/internal/testing/localtable"
	"compactor/internal/testing/testenv"
)

// Java is a JVM that handles one call at a time. It takes seconds to start, so subtests should share it.
type Java struct{ url string }

// Start starts a JVM that ends with the test.
func Start(t *testing.T) *Java {
	t.Helper()
	_, source, _, _ := runtime.Caller(0)
	dir := filepath.Dir(source)
	server := testenv.NewJavaServer(t, testenv.JavaOptions{
		// Without these options, each call spends most of its time waiting.
		Args: []string{"-Diceberg.scan.plan-in-worker-pool=false", "-Dsun.net.httpserver.nodelay=true", "Oracle"},
		Home: testenv.JavaHome(),
		Jars: "oracle",
		Sources: []string{
			filepath.Join(dir, "Oracle.java"), filepath.Join(dir, "Events.java"), filepath.Join(dir, "Changes.java"), filepath.Join(dir, "Rewrites.java"),
			filepath.Join(dir, "Frames.java"), filepath.Join(dir, "../interop/engines/Commands.java"),
		},
	})
	server.Start(t)
	return &Java{url: server.URL}
}

// Create writes a table of format version 2 or 3 with the columns id, p and s, partitioned by p.
// Each data file has four consecutive IDs in two row groups. There are four commits:
//
//  1. Append 10-13 to partition a and 20-23 to b.
//  2. Append 30-33 to a and 40-43 to b.
//  3. Delete 11 with a position delete file or a deletion vector.
//  4. Delete 21 with an equality delete file, and append 50-53 to b.
func (j *Java) Create(t *testing.T, version int) *localtable.Table {
	t.Helper()
	return j.CreateIn(t, t.TempDir(), version)
}

// CreateIn is like Create, but writes the table db.t to the SQLite catalog of dir.
func (j *Java) CreateIn(t *testing.T, dir string, version int) *localtable.Table {
	t.Helper()
	_, err := j.call(t, "create", dir, strconv.Itoa(version))
	require.NoError(t, err)
	return localtable.Open(t, dir)
}

// DeleteInPartition deletes the first row of each data file in a partition, with a single position delete file. dir
// has a table of format version 2 that Create has written.
func (j *Java) DeleteInPartition(t *testing.T, dir, partition string) {
	t.Helper()
	_, err := j.call(t, "delete-in-partition", dir, partition)
	require.NoError(t, err)
}

// Read returns the sorted rows of a table, such as "10,a,s10", or Java's stack trace as an error.
// The filter is empty or has the form "column=value". Files are split as query engines split large ones.
func (j *Java) Read(t *testing.T, metadataLocation, filter string) ([]string, error) {
	t.Helper()
	out, err := j.call(t, "read", metadataLocation, filter)
	return sortedLines(out), err
}

// Rows returns all rows of the table's current version, which must be readable.
func (j *Java) Rows(t *testing.T, tbl *localtable.Table) []string {
	t.Helper()
	rows, err := j.Read(t, tbl.Load().MetadataLocation(), "")
	require.NoError(t, err)
	return rows
}

// Expire expires the history of the table that Create has written to dir, as Java's defaults do five days later.
func (j *Java) Expire(t *testing.T, dir string) {
	t.Helper()
	_, err := j.call(t, "expire", dir)
	require.NoError(t, err)
}

// RowsInLake is like Rows for a table in the namespace of a lake.
func (j *Java) RowsInLake(t *testing.T, lake *testenv.Lake, name string) []string {
	t.Helper()
	return sortedLines(j.callInLake(t, "read-in-lake", lake, name))
}

// ExpireInLake is like Expire for a table in the namespace of a lake.
func (j *Java) ExpireInLake(t *testing.T, lake *testenv.Lake, name string) {
	t.Helper()
	j.callInLake(t, "expire-in-lake", lake, name)
}

func (j *Java) callInLake(t *testing.T, command string, lake *testenv.Lake, name string) string {
	t.Helper()
	out, err := j.call(t, command, lake.Namespace+"."+name, "uri="+lake.CatalogURI, "warehouse="+lake.Warehouse,
		"io-impl=org.apache.iceberg.aws.s3.S3FileIO", "s3.endpoint="+lake.S3Endpoint, "s3.path-style-access=true", "client.region="+lake.Region,
		"s3.access-key-id="+lake.AccessKey, "s3.secret-access-key="+lake.SecretKey)
	require.NoError(t, err)
	return out
}

// CheckFrame returns an error unless libzstd and aircompressor, which Trino uses, both decode a zstd frame to content.
func (j *Java) CheckFrame(t *testing.T, frame, content []byte) error {
	t.Helper()
	dir := t.TempDir()
	defer func() { require.NoError(t, os.RemoveAll(dir)) }() // A test checks many frames.

	framePath, contentPath := filepath.Join(dir, "frame"), filepath.Join(dir, "content")
	require.NoError(t, errors.Join(os.WriteFile(framePath, frame, 0o600), os.WriteFile(contentPath, content, 0o600)))
	_, err := j.call(t, "frame", framePath, contentPath)
	return err
}

func sortedLines(text string) []string {
	return slices.Sorted(strings.FieldsFuncSeq(text, func(r rune) bool { return r == '\n' }))
}

func (j *Java) call(t *testing.T, command string, arguments ...string) (string, error) {
	t.Helper()
	request, err := http.NewRequestWithContext(t.Context(), http.MethodPost, j.url+"/"+command, strings.NewReader(strings.Join(arguments, "\n")))
	require.NoError(t, err)
	response, err := http.DefaultClient.Do(request)
	require.NoError(t, err)
	body, err := io.ReadAll(response.Body)
	require.NoError(t, errors.Join(err, response.Body.Close()))

	if response.StatusCode != http.StatusOK {
		return "", errors.New(string(body))
	}
	return string(body), nil
}
