package glue_test

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"compactor/internal/catalog"
	"compactor/internal/store"
	"compactor/internal/testing/catalogtest"
	"compactor/internal/testing/testenv"
)

func TestMain(m *testing.M) {
	testenv.Main(m)
}

func TestConformance(t *testing.T) { catalogtest.RunConformance(t, glueBackend) }

func glueBackend(t *testing.T) catalogtest.Backend {
	server := httptest.NewServer(&fakeGlue{tables: map[any]map[string]any{}})
	t.Cleanup(server.Close)
	proxy := testenv.NewProxy(t, server.URL)
	o := catalog.Options{
		Catalog: catalog.Settings{Type: "glue", URI: proxy.URL, Warehouse: "file://" + t.TempDir()},
		Storage: store.Options{S3: store.S3Options{Region: "eu-west-1", AccessKeyID: "k", SecretAccessKey: "s"}},
	}
	return catalogtest.HTTPBackend(o, "n", proxy, func(r *http.Request) bool { return strings.HasSuffix(r.Header.Get("X-Amz-Target"), ".UpdateTable") })
}
