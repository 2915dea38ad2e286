package sql_test

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/testing/catalogtest"
)

func TestOpen_CreatesSQLiteDatabase(t *testing.T) {
	for _, prefix := range []string{"", "sqlite:", "sqlite:///", "jdbc:sqlite:", "file://"} {
		dir := filepath.Join(t.TempDir(), "a b?c")
		o := catalogtest.SQLOptions(dir)
		o.Catalog.URI = prefix + o.Catalog.URI
		c := catalogtest.Open(t, o)
		catalogtest.CreateTable(t, c, "n", "t")
		_, err := os.Stat(filepath.Join(dir, "db", "catalog.db"))
		require.NoError(t, err, prefix)

		other := catalogtest.Open(t, o)
		require.Equal(t, table.Identifier{"n", "t"}, catalogtest.Load(t, other, table.Identifier{"n", "t"}).Identifier())
	}
}
