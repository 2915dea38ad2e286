package rest_test

import (
	"encoding/json"
	"net/http"
	"path/filepath"
	"strings"
	"testing"

	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/catalog"
	"compactor/internal/catalog/registry"
	"compactor/internal/testing/catalogtest"
	"compactor/internal/testing/testenv"
)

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
		c := catalogtest.Open(t, catalogtest.LakeOptions(lake, proxy.URL))
		ident := catalogtest.CreateTable(t, c, lake.Namespace, "t")

		proxy.ResetRequests()
		catalogtest.Load(t, c, ident)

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
		"other database": {func(o *catalog.Options) { o.Catalog.Type, o.Catalog.URI = "sql", "mysql://h/db" }, "only SQLite"},
	} {
		t.Run(name, func(t *testing.T) {
			o := catalogtest.LakeOptions(lake, lake.CatalogURI)
			test.change(&o)

			_, err := registry.Open(t.Context(), o)
			require.ErrorContains(t, err, test.want)
			require.NotContains(t, err.Error(), lake.SecretKey)
		})
	}
}

func TestOpen_ReportsAddressOnce(t *testing.T) {
	for _, settings := range []catalog.Settings{
		{Type: "sql", URI: filepath.Join(t.TempDir(), "missing.db"), MustExist: true},
		{Type: "rest", URI: "http://127.0.0.1:1/catalog"},
	} {
		_, err := registry.Open(t.Context(), catalog.Options{Catalog: settings})
		require.ErrorContains(t, err, "catalog.uri")
		require.Equal(t, 1, strings.Count(err.Error(), settings.URI), err)
	}
}

func TestLoadTable_ReportsUnreachableAdvertisedURI(t *testing.T) {
	lake := testenv.NewLakekeeper(t, testenv.LakekeeperOptions{BaseURI: "http://127.0.0.1:1/catalog"})
	c := catalogtest.Open(t, catalogtest.LakeOptions(lake, lake.CatalogURI)) // The configuration request succeeds.

	_, err := c.LoadTable(t.Context(), table.Identifier{lake.Namespace, "t"})
	require.ErrorContains(t, err, "responded at "+lake.CatalogURI+" and gave http://127.0.0.1:1/catalog as its address")
	require.NotContains(t, err.Error(), "check catalog.uri")
}
