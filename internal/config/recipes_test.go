package config

import (
	"os"
	"regexp"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestLoad_CatalogRecipes(t *testing.T) {
	page, err := os.ReadFile("../../docs/guides/catalogs.md")
	require.NoError(t, err)
	recipes := regexp.MustCompile("(?s)\n## ([^\n]+).*?```yaml\n(.*?)```").FindAllStringSubmatch(string(page), -1)
	require.Len(t, recipes, 6)

	for _, recipe := range recipes {
		t.Run(recipe[1], func(t *testing.T) {
			c := mustLoad(t, yamlSource(recipe[2]+"claim: {mode: none}\n"))
			require.Contains(t, recipe[2], "uri: "+string(c.Catalog.URI)+"\n")
		})
	}
}
