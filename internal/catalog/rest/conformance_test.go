package rest_test

import (
	"net/http"
	"testing"

	"compactor/internal/testing/catalogtest"
	"compactor/internal/testing/testenv"
)

func TestMain(m *testing.M) {
	testenv.Main(m)
}

func TestConformance(t *testing.T) { catalogtest.RunConformance(t, restBackend) }

func restBackend(t *testing.T) catalogtest.Backend {
	lake := testenv.SharedLake(t)
	proxy := testenv.NewProxy(t, lake.CatalogURI)
	return catalogtest.HTTPBackend(catalogtest.LakeOptions(lake, proxy.URL), lake.Namespace, proxy, testenv.MethodPath(http.MethodPost, catalogtest.CommitPath))
}
