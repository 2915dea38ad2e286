package catalog_test

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	icecat "github.com/apache/iceberg-go/catalog"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/catalog"
	"compactor/internal/store"
	"compactor/internal/testing/testenv"
)

// backend is a running catalog for one conformance check.
type backend struct {
	options   catalog.Options
	namespace string // has no tables, and may not exist yet

	// These break the connection of the next commit, before or after the catalog applies it. Only one
	// request is affected, so a client that repeated it would get through. They are nil for an
	// embedded catalog.
	loseRequest, loseResponse func()
}

func TestConformance(t *testing.T) {
	for name, start := range map[string]func(*testing.T) backend{
		"REST": restBackend,
		"Glue": glueBackend,
		"Hive": hiveBackend,
		"Hive without locks": func(t *testing.T) backend {
			b := hiveBackend(t)
			b.options.Catalog.Properties = map[string]string{"iceberg.engine.hive.lock-enabled": "false"}
			return b
		},
		"SQLite":        func(t *testing.T) backend { return backend{options: sqlOptions(t.TempDir()), namespace: "n"} },
		"PostgreSQL V0": func(t *testing.T) backend { return postgresBackend(t, testenv.JDBCCatalog(t, 0).DSN) },
		"PostgreSQL V1": func(t *testing.T) backend { return postgresBackend(t, testenv.JDBCCatalog(t, 1).DSN) },
		"PostgreSQL repeatable read": func(t *testing.T) backend {
			return postgresBackend(t, testenv.JDBCCatalog(t, 1).DSN+"&default_transaction_isolation=repeatable%20read")
		},
		"PgBouncer": func(t *testing.T) backend {
			testenv.Integration(t)
			return postgresBackend(t, testenv.PgBouncer(t, testenv.JDBCCatalog(t, 1), "transaction"))
		},
	} {
		t.Run(name, func(t *testing.T) { runConformance(t, start) })
	}
}

func restBackend(t *testing.T) backend {
	lake := testenv.SharedLake(t)
	proxy := testenv.NewProxy(t, lake.CatalogURI)
	return httpBackend(lakeOptions(lake, proxy.URL), lake.Namespace, proxy, testenv.MethodPath(http.MethodPost, commitPath))
}

func glueBackend(t *testing.T) backend {
	server := httptest.NewServer(&fakeGlue{tables: map[any]map[string]any{}})
	t.Cleanup(server.Close)
	proxy := testenv.NewProxy(t, server.URL)
	o := catalog.Options{
		Catalog: catalog.Settings{Type: catalog.TypeGlue, URI: proxy.URL, Warehouse: "file://" + t.TempDir()},
		Storage: store.Options{S3: store.S3Options{Region: "eu-west-1", AccessKeyID: "k", SecretAccessKey: "s"}},
	}
	return httpBackend(o, "n", proxy, func(r *http.Request) bool { return strings.HasSuffix(r.Header.Get("X-Amz-Target"), ".UpdateTable") })
}

func hiveBackend(t *testing.T) backend {
	server := testenv.SharedHiveMetastore(t)
	proxy := newThriftProxy(t, server.Addr)
	return backend{
		options: hiveOptions(proxy.uri, t.TempDir()), namespace: server.Namespace,
		loseRequest:  func() { proxy.handleOnce(hiveAlter, loseThriftRequest) },
		loseResponse: func() { proxy.handleOnce(hiveAlter, loseThriftResponse) },
	}
}

func httpBackend(o catalog.Options, namespace string, proxy *testenv.Proxy, matchCommit func(*http.Request) bool) backend {
	return backend{
		options: o, namespace: namespace,
		loseRequest:  func() { proxy.Handle(testenv.Rule{Match: matchCommit, Times: 1, Action: testenv.DropWithoutForward()}) },
		loseResponse: func() { proxy.Handle(testenv.Rule{Match: matchCommit, Times: 1, Action: testenv.ForwardThenClose()}) },
	}
}

func postgresBackend(t *testing.T, dsn string) backend {
	proxy, uri := testenv.ProxyDSN(t, dsn)
	return backend{
		options: postgresOptions(t, uri), namespace: "n",
		loseRequest:  func() { proxy.CutAt(t, regexp.MustCompile(testenv.SQLCommitRequest)) },
		loseResponse: func() { proxy.CutAt(t, regexp.MustCompile(testenv.SQLCommitResponse)) },
	}
}

// conformance is an open backend with one empty table.
type conformance struct {
	backend

	catalog *catalog.Catalog
	ident   table.Identifier
	base    *table.Table // as it was created
}

// runConformance checks the behavior that maintenance requires of every catalog type.
func runConformance(t *testing.T, start func(*testing.T) backend) {
	for name, check := range map[string]func(conformance, *testing.T){
		"listing":               conformance.checkListing,
		"not found":             conformance.checkNotFound,
		"storage":               conformance.checkStorage,
		"commit":                conformance.checkCommit,
		"stale commit":          conformance.checkStaleCommit,
		"race":                  conformance.checkRace,
		"dropped and recreated": conformance.checkDroppedAndRecreated,
		"lost request":          func(c conformance, t *testing.T) { c.checkLostMessage(t, c.loseRequest, 0) },
		"lost response":         func(c conformance, t *testing.T) { c.checkLostMessage(t, c.loseResponse, 1) },
	} {
		t.Run(name, func(t *testing.T) {
			c := conformance{backend: start(t)}
			c.catalog = open(t, c.options)
			c.ident = createTable(t, c.catalog, c.namespace, "events")
			c.base = load(t, c.catalog, c.ident)
			check(c, t)
		})
	}
}

// commitSnapshot commits a child of base's current snapshot. Its manifest list does not exist.
func commitSnapshot(ctx context.Context, c *catalog.Catalog, base *table.Table, id int64) error {
	snapshot := &table.Snapshot{
		SnapshotID: id, SequenceNumber: base.Metadata().LastSequenceNumber() + 1, TimestampMs: time.Now().UnixMilli(),
		ManifestList: fmt.Sprintf("%s/metadata/snap-%d.avro", base.Location(), id), Summary: &table.Summary{Operation: table.OpAppend},
	}
	if parent := base.CurrentSnapshot(); parent != nil {
		snapshot.ParentSnapshotID = &parent.SnapshotID
	}

	_, _, err := c.CommitTable(ctx, base.Identifier(),
		[]table.Requirement{table.AssertTableUUID(base.Metadata().TableUUID()), table.AssertRefSnapshotID(table.MainBranch, snapshot.ParentSnapshotID)},
		[]table.Update{table.NewAddSnapshotUpdate(snapshot), table.NewSetSnapshotRefUpdate(table.MainBranch, id, table.BranchRef, 0, 0, 0)})
	return err
}

func walkNamespace(t *testing.T, c *catalog.Catalog, namespace string) []table.Identifier {
	t.Helper()
	var tables []table.Identifier
	for ident, err := range c.Walk(t.Context(), func(ns table.Identifier) bool { return ns[0] == namespace }) {
		require.NoError(t, err)
		tables = append(tables, ident)
	}
	return tables
}

func (c conformance) checkListing(t *testing.T) {
	other := createTable(t, c.catalog, c.namespace, "other")
	require.ElementsMatch(t, []table.Identifier{c.ident, other}, walkNamespace(t, c.catalog, c.namespace))
	require.Equal(t, c.ident, c.base.Identifier())
}

func (c conformance) checkNotFound(t *testing.T) {
	_, err := c.catalog.LoadTable(t.Context(), table.Identifier{c.namespace, "event"})
	require.ErrorIs(t, err, icecat.ErrNoSuchTable)
	require.ErrorContains(t, err, "has events")

	_, err = c.catalog.LoadTable(t.Context(), table.Identifier{"missing", "events"})
	require.ErrorIs(t, err, icecat.ErrNoSuchTable)
}

func (c conformance) checkStorage(t *testing.T) {
	fileIO, err := c.base.FS(t.Context())
	require.NoError(t, err)
	require.IsType(t, &store.FS{}, fileIO)
	files, path := fileIO.(*store.FS), c.base.Location()+"/data/x.parquet"
	require.NoError(t, files.WriteFile(path, []byte("x")))

	var listed []string
	for object, err := range files.List(t.Context(), c.base.Location()) {
		require.NoError(t, err)
		listed = append(listed, object.Path)
	}
	require.Contains(t, listed, path)
}

func (c conformance) checkCommit(t *testing.T) {
	require.NoError(t, c.catalog.CheckWritable())
	require.NoError(t, commit(t.Context(), t, c.catalog, c.base, "one"))

	for _, reader := range []*catalog.Catalog{c.catalog, open(t, c.options)} {
		require.Equal(t, "one", load(t, reader, c.ident).Properties()["mark"])
	}
}

func (c conformance) checkStaleCommit(t *testing.T) {
	require.NoError(t, commitSnapshot(t.Context(), open(t, c.options), c.base, 1))
	before := load(t, c.catalog, c.ident).MetadataLocation()

	err := commitSnapshot(t.Context(), c.catalog, c.base, 2)
	require.Equal(t, catalog.Conflict, catalog.Classify(err), "%v", err)
	require.Equal(t, before, load(t, c.catalog, c.ident).MetadataLocation())
}

func (c conformance) checkRace(t *testing.T) {
	writers := []*catalog.Catalog{c.catalog, c.catalog, open(t, c.options), open(t, c.options)}
	current := c.base
	for round := 1; round <= 5; round++ {
		errs := make([]error, len(writers))
		var commits sync.WaitGroup
		for i, writer := range writers {
			commits.Go(func() { errs[i] = commitSnapshot(t.Context(), writer, current, int64(10*round+i)) })
		}
		commits.Wait()

		winner := slices.Index(errs, nil)
		require.NotEqual(t, -1, winner, "%v", errs)
		for _, err := range slices.Delete(errs, winner, winner+1) {
			require.Equal(t, catalog.Conflict, catalog.Classify(err), "%v", err)
		}
		current = load(t, c.catalog, c.ident)
		require.EqualValues(t, 10*round+winner, current.CurrentSnapshot().SnapshotID)
		require.Len(t, current.Metadata().Snapshots(), round)
	}
}

func (c conformance) checkDroppedAndRecreated(t *testing.T) {
	require.NoError(t, c.catalog.Client().DropTable(c.catalog.Context(t.Context()), c.ident))
	err := commitSnapshot(t.Context(), c.catalog, c.base, 1)
	require.Contains(t, []catalog.Outcome{catalog.Rejected, catalog.Conflict}, catalog.Classify(err), "%v", err)
	require.Empty(t, walkNamespace(t, c.catalog, c.namespace))

	recreated := load(t, c.catalog, createTable(t, c.catalog, c.namespace, "events"))
	err = commitSnapshot(t.Context(), c.catalog, c.base, 1)
	require.Equal(t, catalog.Conflict, catalog.Classify(err), "%v", err)
	require.Equal(t, recreated.MetadataLocation(), load(t, c.catalog, c.ident).MetadataLocation())
}

// A repeated request would succeed or conflict, so an unknown outcome shows that there was only one.
func (c conformance) checkLostMessage(t *testing.T, lose func(), wantSnapshots int) {
	if lose == nil {
		t.Skip("an embedded catalog has no connection to lose")
	}

	lose()
	err := commitSnapshot(t.Context(), c.catalog, c.base, 1)
	require.Equal(t, catalog.Unknown, catalog.Classify(err), "%v", err)

	current := load(t, c.catalog, c.ident)
	require.Len(t, current.Metadata().Snapshots(), wantSnapshots)
	require.NoError(t, commitSnapshot(t.Context(), c.catalog, current, 2), "the client recovers")
}
