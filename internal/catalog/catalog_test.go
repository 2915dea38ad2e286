package catalog_test

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/apache/iceberg-go"
	icecat "github.com/apache/iceberg-go/catalog"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/catalog"
	"compactor/internal/store"
	"compactor/internal/testing/testenv"
)

func TestMain(m *testing.M) {
	store.Register()
	store.Register() // Register is idempotent.
	testenv.Main(m)
}

func lakeOptions(lake *testenv.Lake, uri string) catalog.Options {
	return catalog.Options{
		Catalog: catalog.Settings{
			Type: catalog.TypeREST, URI: uri, Warehouse: lake.Warehouse, Credential: lake.AccessKey + ":" + lake.SecretKey,
		},
		Storage: store.Options{S3: store.S3Options{
			Endpoint: lake.S3Endpoint, Region: lake.Region, AccessKeyID: lake.AccessKey, SecretAccessKey: lake.SecretKey,
		}},
		UserAgent: "compactor/test",
	}
}

func sqlOptions(dir string) catalog.Options {
	return catalog.Options{Catalog: catalog.Settings{
		Type: catalog.TypeSQL, URI: filepath.Join(dir, "db", "catalog.db"), Warehouse: "file://" + filepath.Join(dir, "wh"),
	}}
}

func open(t *testing.T, o catalog.Options) *catalog.Catalog {
	t.Helper()
	c, err := catalog.Open(t.Context(), o)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, c.Close()) })
	return c
}

var testSchema = iceberg.NewSchema(0,
	iceberg.NestedField{ID: 1, Name: "id", Type: iceberg.PrimitiveTypes.Int64},
	iceberg.NestedField{ID: 2, Name: "s", Type: iceberg.PrimitiveTypes.String})

func createTable(t *testing.T, c *catalog.Catalog, ns, name string) table.Identifier {
	t.Helper()
	ctx := c.Context(t.Context())
	err := c.Client().CreateNamespace(ctx, table.Identifier{ns}, nil)
	if !errors.Is(err, icecat.ErrNamespaceAlreadyExists) {
		require.NoError(t, err)
	}

	ident := table.Identifier{ns, name}
	_, err = c.Client().CreateTable(ctx, ident, testSchema)
	require.NoError(t, err)
	return ident
}

// commit sets the table property "mark" to value and returns the commit's error.
func commit(ctx context.Context, t *testing.T, c *catalog.Catalog, tbl *table.Table, value string) error {
	t.Helper()
	meta, location, err := c.CommitTable(ctx, tbl.Identifier(),
		[]table.Requirement{table.AssertTableUUID(tbl.Metadata().TableUUID()), table.AssertRefSnapshotID(table.MainBranch, nil)},
		[]table.Update{table.NewSetPropertiesUpdate(iceberg.Properties{"mark": value})})
	if err == nil {
		require.Equal(t, value, meta.Properties()["mark"])
		require.NotEmpty(t, location)
	}
	return err
}

// commitStale attempts a commit based on a snapshot that is not the head of the main branch.
func commitStale(ctx context.Context, c *catalog.Catalog, ident table.Identifier) error {
	old := int64(42)
	_, _, err := c.CommitTable(ctx, ident, []table.Requirement{table.AssertRefSnapshotID(table.MainBranch, &old)},
		[]table.Update{table.NewSetPropertiesUpdate(iceberg.Properties{"mark": "stale"})})
	return err
}

func load(t *testing.T, c *catalog.Catalog, ident table.Identifier) *table.Table {
	t.Helper()
	tbl, err := c.LoadTable(t.Context(), ident)
	require.NoError(t, err)
	return tbl
}

func TestFileIO_UsesCallerContext(t *testing.T) {
	c := open(t, sqlOptions(t.TempDir()))
	tbl := load(t, c, createTable(t, c, "n", "t"))

	first, cancel := context.WithCancel(t.Context())
	f, err := tbl.FS(first)
	require.NoError(t, err)
	cancel()
	_, err = f.Open(tbl.MetadataLocation())
	require.ErrorIs(t, err, context.Canceled)

	f, err = tbl.FS(t.Context())
	require.NoError(t, err)
	file, err := f.Open(tbl.MetadataLocation())
	require.NoError(t, err)
	require.NoError(t, file.Close())
}

func TestLoadTable_SuggestsSimilarNames(t *testing.T) {
	c := open(t, sqlOptions(t.TempDir()))
	createTable(t, c, "sales", "orders")
	createTable(t, c, "sales", "order_lines")

	for want, ident := range map[string]table.Identifier{
		"namespace sales has orders":                       {"sales", "order"},
		"2 tables and none with a similar name":            {"sales", "unrelated"},
		"there is no namespace sale (did you mean sales?)": {"sale", "orders"},
		"there is no namespace something.else.at.all":      {"something", "else", "at", "all", "t"},
	} {
		_, err := c.LoadTable(t.Context(), ident)
		require.ErrorIs(t, err, icecat.ErrNoSuchTable)
		require.ErrorContains(t, err, want)
		require.ErrorContains(t, err, "load table "+strings.Join(ident, "."))
	}
}

func TestLoadTable_RequestsAllSnapshots(t *testing.T) {
	testenv.EachCatalog(t, func(t *testing.T, lake *testenv.Lake) {
		proxy := testenv.NewProxy(t, lake.CatalogURI)
		proxy.Handle(testenv.Rule{
			Match: testenv.MethodPath(http.MethodGet, "/v1/config"),
			Action: testenv.RewriteResponse(func(status int, _ http.Header, body []byte) (int, []byte) {
				var conf map[string]any
				require.NoError(t, json.Unmarshal(body, &conf))
				for _, layer := range []string{"defaults", "overrides"} {
					settings, _ := conf[layer].(map[string]any)
					if settings == nil {
						settings = map[string]any{}
					}
					settings["snapshot-loading-mode"] = "refs"
					conf[layer] = settings
				}
				changed, err := json.Marshal(conf)
				require.NoError(t, err)
				return status, changed
			}),
		})
		c := open(t, lakeOptions(lake, proxy.URL))
		ident := createTable(t, c, lake.Namespace, "t")

		proxy.ResetRequests()
		load(t, c, ident)

		requests := proxy.Requests()
		require.Len(t, requests, 1)
		require.Equal(t, "all", requests[0].Query.Get("snapshots"))
		require.Equal(t, "compactor/test", requests[0].Header.Get("User-Agent"))
	})
}

func TestOpen_ExplainsInvalidSettings(t *testing.T) {
	lake := testenv.AuthenticatingLake(t)
	for name, test := range map[string]struct {
		change func(*catalog.Options)
		want   string
	}{
		"unreachable":    {func(o *catalog.Options) { o.Catalog.URI = "http://127.0.0.1:1" }, "cannot be reached: check catalog.uri"},
		"wrong secret":   {func(o *catalog.Options) { o.Catalog.Credential = "admin:wrong" }, "no token was granted"},
		"wrong path":     {func(o *catalog.Options) { o.Catalog.URI += "/elsewhere" }, "often with a path such as /catalog"},
		"other database": {func(o *catalog.Options) { o.Catalog.Type, o.Catalog.URI = catalog.TypeSQL, "mysql://h/db" }, "only SQLite"},
	} {
		t.Run(name, func(t *testing.T) {
			o := lakeOptions(lake, lake.CatalogURI)
			test.change(&o)

			_, err := catalog.Open(t.Context(), o)
			require.ErrorContains(t, err, test.want)
			require.NotContains(t, err.Error(), lake.SecretKey)
		})
	}
}

func TestOpen_ReportsAddressOnce(t *testing.T) {
	for _, settings := range []catalog.Settings{
		{Type: catalog.TypeSQL, URI: filepath.Join(t.TempDir(), "missing.db"), MustExist: true},
		{Type: catalog.TypeREST, URI: "http://127.0.0.1:1/catalog"},
	} {
		_, err := catalog.Open(t.Context(), catalog.Options{Catalog: settings})
		require.ErrorContains(t, err, "catalog.uri")
		require.Equal(t, 1, strings.Count(err.Error(), settings.URI), err)
	}
}

func TestOpen_CreatesSQLiteDatabase(t *testing.T) {
	for _, prefix := range []string{"", "sqlite:", "sqlite:///", "jdbc:sqlite:", "file://"} {
		dir := filepath.Join(t.TempDir(), "a b?c")
		o := sqlOptions(dir)
		o.Catalog.URI = prefix + o.Catalog.URI
		c := open(t, o)
		createTable(t, c, "n", "t")
		_, err := os.Stat(filepath.Join(dir, "db", "catalog.db"))
		require.NoError(t, err, prefix)

		other := open(t, o)
		require.Equal(t, table.Identifier{"n", "t"}, load(t, other, table.Identifier{"n", "t"}).Identifier())
	}
}

func TestLoadTable_ReportsUnreachableAdvertisedURI(t *testing.T) {
	lake := testenv.NewLakekeeper(t, testenv.LakekeeperOptions{BaseURI: "http://127.0.0.1:1/catalog"})
	c := open(t, lakeOptions(lake, lake.CatalogURI)) // The configuration request succeeds.

	_, err := c.LoadTable(t.Context(), table.Identifier{lake.Namespace, "t"})
	require.ErrorContains(t, err, "responded at "+lake.CatalogURI+" and gave http://127.0.0.1:1/catalog as its address")
	require.NotContains(t, err.Error(), "check catalog.uri")
}
