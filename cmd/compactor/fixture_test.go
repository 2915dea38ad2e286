package main

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	icebergcatalog "github.com/apache/iceberg-go/catalog"
	icebergio "github.com/apache/iceberg-go/io"
	"github.com/apache/iceberg-go/table"
	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/credentials"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/stretchr/testify/require"

	"compactor/cmd/compactor/internal/cmdline"
	"compactor/internal/catalog"
	"compactor/internal/catalog/registry"
	"compactor/internal/engine"
	"compactor/internal/iceberg/sortorder"
	"compactor/internal/planner"
	"compactor/internal/result"
	"compactor/internal/store"
	"compactor/internal/testing/storetest"
	"compactor/internal/testing/tabletest"
	"compactor/internal/testing/testenv"
	"compactor/pkg/claim"
)

// fixture is a table on a real S3 server and REST catalog, with claims in a real PostgreSQL server.
// compactor reaches the catalog and the object store through proxies. The test connects directly.
type fixture struct {
	t             *testing.T
	lake          *testenv.Lake
	db            *testenv.Database
	catalog       *testenv.Proxy
	s3            *testenv.Proxy
	directCatalog *catalog.Catalog
	ident         table.Identifier
	env           map[string]string
	config        string
	stdin         string // compactor's standard input
	mode          claim.Mode
	now           func() time.Time // nil means the real clock
	// rewriteFaults injects faults into the rewrite of data files.
	rewriteFaults engine.Faults
}

func newFixture(t *testing.T) *fixture {
	t.Helper()
	return newFixtureOn(t, testenv.SharedLake(t))
}

// newFixtureOn is like newFixture but uses the given catalog, as testenv.EachCatalog requires.
func newFixtureOn(t *testing.T, lake *testenv.Lake) *fixture {
	t.Helper()
	f := &fixture{
		t: t, lake: lake, db: testenv.Postgres(t),
		catalog: testenv.NewProxy(t, lake.CatalogURI), s3: testenv.NewProxy(t, lake.S3Endpoint),
		ident: table.Identifier{lake.Namespace, "events"},
	}
	f.env = map[string]string{
		"COMPACTOR_CATALOG_CREDENTIAL":           lake.AccessKey + ":" + lake.SecretKey,
		"COMPACTOR_STORAGE_S3_ACCESS_KEY_ID":     lake.AccessKey,
		"COMPACTOR_STORAGE_S3_SECRET_ACCESS_KEY": lake.SecretKey,
		"COMPACTOR_CLAIM_POSTGRES":               f.db.DSN,
	}

	f.config = filepath.Join(t.TempDir(), "compactor.yaml")
	f.mode = claim.ModeAdvisory
	f.writeConfig(string(f.mode), "")

	f.directCatalog = f.openCatalog(lake.CatalogURI)
	return f
}

// openCatalog opens the catalog at uri, bypassing the object store's proxy.
func (f *fixture) openCatalog(uri string) *catalog.Catalog {
	return f.openCatalogWithS3(uri, f.lake.S3Endpoint)
}

// openCatalogWithS3 opens the catalog at uri with the given S3 endpoint.
func (f *fixture) openCatalogWithS3(uri, s3Endpoint string) *catalog.Catalog {
	f.t.Helper()
	opened, err := registry.Open(context.Background(), catalog.Options{
		Catalog: catalog.Settings{
			Type: "rest", Name: "test", URI: uri, Warehouse: f.lake.Warehouse,
			Credential: f.lake.AccessKey + ":" + f.lake.SecretKey,
		},
		Storage: store.Options{S3: store.S3Options{
			Endpoint: s3Endpoint, Region: f.lake.Region,
			AccessKeyID: f.lake.AccessKey, SecretAccessKey: f.lake.SecretKey, URLStyle: store.StylePath,
		}},
	})
	require.NoError(f.t, err)
	f.t.Cleanup(func() { require.NoError(f.t, opened.Close()) })
	return opened
}

func (f *fixture) writeConfig(mode, extra string) {
	f.t.Helper()
	content := fmt.Sprintf(`catalog:
  type: rest
  uri: %s
  warehouse: %s
storage:
  s3:
    endpoint: %s
    region: %s
    url_style: path
claim:
  mode: %s
  realm: %s
%s`, f.catalog.URL, f.lake.Warehouse, f.s3.URL, f.lake.Region, mode, f.realm(), extra)
	require.NoError(f.t, os.WriteFile(f.config, []byte(content), 0o600))
}

func (f *fixture) realm() string { return "test" }
func (f *fixture) name() string  { return strings.Join(f.ident, ".") }

func (f *fixture) claimKey() claim.Key {
	return claim.Key{Realm: f.realm(), Namespace: f.ident[:1], Table: f.ident[1]}
}

// create creates the table with the basic test schema.
func (f *fixture) create(opts ...icebergcatalog.CreateTableOpt) *table.Table {
	f.t.Helper()

	tabletest.Create(storetest.Context(context.Background(), f.directCatalog.Store()), f.t, f.directCatalog.Client(), f.ident, tabletest.Schema(), opts...)
	return f.load()
}

// createPartitioned creates the table with an extra column p. The table is partitioned by p only if
// opts include a partition spec.
func (f *fixture) createPartitioned(opts ...icebergcatalog.CreateTableOpt) *table.Table {
	f.t.Helper()

	tabletest.Create(storetest.Context(context.Background(), f.directCatalog.Store()), f.t, f.directCatalog.Client(), f.ident, tabletest.PartitionedSchema(), opts...)
	return f.load()
}

func (f *fixture) load() *table.Table {
	f.t.Helper()
	tbl, err := f.directCatalog.LoadTable(context.Background(), f.ident)
	require.NoError(f.t, err)
	return tbl
}

// execution holds the exit code and output of a compactor run.
type execution struct {
	code           int
	stdout, stderr string
}

func (e execution) step(t *testing.T) stepDoc {
	t.Helper()
	steps := e.steps(t)
	require.Len(t, steps, 1)
	return steps[0]
}

// steps validates the JSON report and returns the steps of its only table.
func (e execution) steps(t *testing.T) []stepDoc {
	t.Helper()
	var doc struct {
		Tables []struct {
			Steps []stepDoc `json:"steps"`
		} `json:"tables"`
	}
	require.NoError(t, json.Unmarshal([]byte(e.stdout), &doc), "stdout is one JSON document: %s\nstderr: %s", e.stdout, e.stderr)
	require.Len(t, doc.Tables, 1)
	requireValidReport(t, e.stdout)
	return doc.Tables[0].Steps
}

// stepDoc holds the fields of a step's JSON report that tests check.
type stepDoc struct {
	TTL            *result.TTL    `json:"ttl"`
	Repair         *result.Repair `json:"repair"`
	Step           string         `json:"step"`
	Status         string         `json:"status"`
	Reason         string         `json:"reason"`
	SnapshotBefore *int64         `json:"snapshot_before"`
	SnapshotAfter  *int64         `json:"snapshot_after"`
	GroupsLeft     int            `json:"groups_left"`
	Kept           []string       `json:"kept_files"`
	Rewritten      struct {
		FilesIn  int   `json:"files_in"`
		FilesOut int   `json:"files_out"`
		RowsIn   int64 `json:"rows_in"`
		RowsOut  int64 `json:"rows_out"`
	} `json:"rewritten"`
	Failed  []planner.Skip `json:"failed"`
	Skipped []planner.Skip `json:"skipped"`
	Rounds  []struct {
		Parent   *int64 `json:"parent_snapshot"`
		Snapshot *int64 `json:"snapshot"`
		Found    bool   `json:"confirmed_by_reload"`

		Attempts int     `json:"commit_attempts"`
		Window   float64 `json:"commit_window_seconds"`
	} `json:"rounds"`
	OverlapBefore []sortorder.Depth `json:"overlap_before"`
	OverlapAfter  []sortorder.Depth `json:"overlap_after"`
	Plan          *result.Plan      `json:"plan"`
	Expire        *result.Expire    `json:"expire"`
	Manifests     *result.Manifests `json:"manifests"`
	Orphans       *result.Orphans   `json:"orphans"`
}

// compactor runs the command line in this process.
func (f *fixture) compactor(args ...string) execution { return f.runWithStdin(f.stdin, args...) }

// runWithStdin is like compactor but uses the given standard input.
func (f *fixture) runWithStdin(stdin string, args ...string) execution {
	f.t.Helper()
	f.awaitStoreClock(args)

	var stdout, stderr bytes.Buffer
	err := run(context.Background(), cmdline.Env{
		Args:   append([]string{"compactor"}, args...),
		Getenv: func(k string) (string, bool) { v, ok := f.env[k]; return v, ok },
		Stdin:  strings.NewReader(stdin),
		Stdout: &stdout, Stderr: &stderr, Now: f.now,
		TestHook: func(pointer any) {
			if faults, ok := pointer.(*engine.Faults); ok {
				*faults = f.rewriteFaults
			}
		},
	})
	if err != nil && !cmdline.WasReported(err) {
		fmt.Fprintln(&stderr, "compactor:", err)
	}
	return execution{code: cmdline.ExitCode(err), stdout: stdout.String(), stderr: stderr.String()}
}

// awaitStoreClock calls testenv.AwaitStoreClock, unless the table is on the local file system.
func (f *fixture) awaitStoreClock(args []string) {
	if f.lake != nil {
		testenv.AwaitStoreClock(args)
	}
}

// compact runs the compact command on the table, with JSON output.
func (f *fixture) compact(flags ...string) execution {
	f.t.Helper()
	return f.compactor(f.compactArgs(flags...)...)
}

// runOnTable runs a command on the table, with JSON output.
func (f *fixture) runOnTable(command string, flags ...string) execution {
	f.t.Helper()
	return f.compactor(f.args(command, flags...)...)
}

func (f *fixture) args(command string, flags ...string) []string {
	return slices.Concat([]string{command, "--config", f.config, "--output", "json"}, flags, []string{f.name()})
}

func (f *fixture) compactArgs(flags ...string) []string {
	return slices.Concat([]string{"compact", "--config", f.config, "--output", "json"}, flags, []string{f.name()})
}

// objects lists every object under the table's location.
func (f *fixture) objects() []string {
	f.t.Helper()
	prefix := strings.TrimPrefix(f.load().Location(), "s3://"+f.lake.Bucket+"/")
	client := s3.New(s3.Options{
		BaseEndpoint: aws.String(f.lake.S3Endpoint), Region: f.lake.Region, UsePathStyle: true,
		Credentials: credentials.NewStaticCredentialsProvider(f.lake.AccessKey, f.lake.SecretKey, ""),
	})

	var keys []string
	pages := s3.NewListObjectsV2Paginator(client, &s3.ListObjectsV2Input{Bucket: &f.lake.Bucket, Prefix: aws.String(prefix + "/")})
	for pages.HasMorePages() {
		page, err := pages.NextPage(context.Background())
		require.NoError(f.t, err)
		for _, o := range page.Contents {
			keys = append(keys, "s3://"+f.lake.Bucket+"/"+*o.Key)
		}
	}

	slices.Sort(keys)
	return keys
}

// dataObjects lists the Parquet files under the table's location.
func (f *fixture) dataObjects() []string {
	return slices.DeleteFunc(f.objects(), func(k string) bool { return !strings.HasSuffix(k, ".parquet") })
}

// commitCount counts the commit requests that reached the catalog proxy.
func (f *fixture) commitCount() int {
	return f.catalog.Count(func(r testenv.Request) bool {
		return r.Method == "POST" && strings.HasSuffix(r.Path, "/tables/"+f.ident[1])
	})
}

// commitMatcher returns a matcher for the table's commit requests.
func (f *fixture) commitMatcher() func(method, path string) bool {
	return func(method, path string) bool {
		return method == "POST" && strings.HasSuffix(path, "/tables/"+f.ident[1])
	}
}

// isClaimFree reports whether another writer can acquire the table's claim within two seconds.
func (f *fixture) isClaimFree() bool {
	f.t.Helper()
	claimer := f.openClaimer()
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()

	c, err := claimer.Acquire(ctx, f.claimKey(), claim.AcquireOptions{Timeout: 2 * time.Second})
	if err != nil {
		return false
	}
	require.NoError(f.t, c.Release(context.Background()))
	return true
}

func (f *fixture) openClaimer() claim.Claimer {
	f.t.Helper()
	return f.openClaimerOn(f.db)
}

// openClaimerOn is like openClaimer but connects to the given node of a mesh.
func (f *fixture) openClaimerOn(db *testenv.Database) claim.Claimer {
	f.t.Helper()
	claimer, err := claim.Open(context.Background(), claim.Config{Mode: f.mode, DSN: db.DSN, Holder: "writer@test"})
	require.NoError(f.t, err)
	f.t.Cleanup(func() { require.NoError(f.t, claimer.Close()) })
	return claimer
}

// fileCreator is the part of a FileIO that tests need to overwrite a file.
type fileCreator interface {
	Create(name string) (icebergio.FileWriter, error)
}
