package registry_test

import (
	"os"
	"path/filepath"
	"regexp"
	"testing"

	"github.com/stretchr/testify/require"

	"compactor/internal/catalog"
	"compactor/internal/catalog/registry"
)

func TestTypes_AreComplete(t *testing.T) {
	for _, kind := range registry.Types() {
		t.Run(kind.Name, func(t *testing.T) {
			require.Regexp(t, `^[a-z]+$`, kind.Name, "Name")
			require.NotNil(t, kind.New, "New")
			require.NotEmpty(t, kind.URI.Doc, "URI.Doc")
			require.NoError(t, kind.New(catalog.Options{}).Close(), "Close must work without a connection")
			for _, example := range kind.URI.Examples {
				require.Equal(t, kind.Name, registry.InferType(example), "URI.Implies must accept %s", example)
			}

			suite, _ := os.ReadFile(filepath.Join("..", kind.Name, "conformance_test.go")) // A missing file fails below.
			require.Contains(t, string(suite), "catalogtest.RunConformance", "%s/conformance_test.go must run the conformance suite", kind.Name)
		})
	}
}

// Each package that describes a type is registered exactly once, under the package's name.
func TestTypes_ListsEveryPackage(t *testing.T) {
	sources, err := filepath.Glob("../*/*.go")
	require.NoError(t, err)

	var packages []string
	for _, path := range sources {
		source, err := os.ReadFile(path)
		require.NoError(t, err)
		if regexp.MustCompile(`(?m)^func Type\(\) catalog\.Type`).Match(source) {
			packages = append(packages, filepath.Base(filepath.Dir(path)))
		}
	}
	require.ElementsMatch(t, packages, registry.Names(), "add the package to registry.Types")
}

func TestInferType(t *testing.T) {
	for uri, want := range map[string]string{
		"HTTPS://host/catalog": "rest", "thrift://host:9083": "hive", "postgresql+psycopg2://host/db": "sql",
		"/data/catalog": "sql", "catalog.db": "sql", "mysql://host/db": "sql", "host:8181": "", "catalog": "", "": "",
	} {
		require.Equal(t, want, registry.InferType(uri), uri)
	}
}

func TestOpen_UnknownTypeListsTheSupportedTypes(t *testing.T) {
	_, err := registry.Open(t.Context(), catalog.Options{Catalog: catalog.Settings{Type: "hadoop"}})
	require.ErrorContains(t, err, `unsupported catalog type "hadoop"; use rest, sql, `)
}
