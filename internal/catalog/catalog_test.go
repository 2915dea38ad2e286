package catalog_test

import (
	"context"
	"strings"
	"testing"

	icecat "github.com/apache/iceberg-go/catalog"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/testing/catalogtest"
	"compactor/internal/testing/testenv"
)

func TestMain(m *testing.M) {
	testenv.Main(m)
}

func TestFileIO_UsesCallerContext(t *testing.T) {
	c := catalogtest.Open(t, catalogtest.SQLOptions(t.TempDir()))
	tbl := catalogtest.Load(t, c, catalogtest.CreateTable(t, c, "n", "t"))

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
	c := catalogtest.Open(t, catalogtest.SQLOptions(t.TempDir()))
	catalogtest.CreateTable(t, c, "sales", "orders")
	catalogtest.CreateTable(t, c, "sales", "order_lines")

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
