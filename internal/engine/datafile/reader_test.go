package datafile

import (
	"io/fs"
	"os"
	"strings"
	"testing"

	"github.com/apache/iceberg-go"
	icebergio "github.com/apache/iceberg-go/io"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/parquet/column"
	"compactor/internal/parquet/splice"
	"compactor/internal/testing/localtable"
)

// newEvolvedTable returns a table whose only file predates the partition column "region", with field ID 3.
// entry describes that file as a part of the region "eu".
func newEvolvedTable(t *testing.T) (tbl *table.Table, entry func(rows int64) iceberg.DataFile) {
	t.Helper()
	e := localtable.New(t, localtable.IDStringSchema, *iceberg.UnpartitionedSpec, nil)
	e.AppendJSON(`{"id": 1, "s": "a"}`, `{"id": 2, "s": "b"}`)
	data, _ := e.Files()
	e.UpdateSchema(func(u *table.UpdateSchema) {
		u.RenameColumn([]string{"s"}, "renamed").AddColumn([]string{"region"}, iceberg.StringType{}, "", false, nil)
	})
	tbl = e.Commit(func(tx *table.Transaction) { require.NoError(t, tx.UpdateSpec(true).AddIdentity("region").Commit()) })

	return tbl, func(rows int64) iceberg.DataFile {
		const wrongSize = 1
		b, err := iceberg.NewDataFileBuilder(tbl.Spec(), iceberg.EntryContentData, data[0].FilePath(), iceberg.ParquetFile, map[int]any{1000: "eu"}, nil, nil, rows, wrongSize)
		require.NoError(t, err)
		return b.Build()
	}
}

// The section "Column Projection" of the specification resolves columns by ID, and then by partition value.
func TestReader_ProjectsColumns(t *testing.T) {
	tbl, entry := newEvolvedTable(t)
	r := NewReader(tbl, icebergio.LocalFS{}, Select(tbl.Schema(), []int{2, 3}))

	var got []string
	require.NoError(t, r.Decode(t.Context(), entry(2), func(rows int, vectors []*column.Vector) error {
		for row := range rows {
			for _, v := range vectors {
				value, _ := v.Value(row)
				got = append(got, string(value))
			}
		}
		return nil
	}))
	assert.Equal(t, []string{"a", "eu", "b", "eu"}, got)

	require.NoError(t, r.Field(2).Open(entry(2), CheckStoresKeys))
	require.ErrorIs(t, r.Field(3).Open(entry(2), CheckStoresKeys), ErrUnsupported)
}

func TestReader_RejectsUnusableFiles(t *testing.T) {
	tbl, entry := newEvolvedTable(t)
	open := func(rows int64) error {
		return NewReader(tbl, icebergio.LocalFS{}, tbl.Schema()).Open(entry(rows), func(*splice.File) error { return nil })
	}
	assert.True(t, IsUnusable(open(3)), "wrong row count")

	path := strings.TrimPrefix(entry(2).FilePath(), "file://")
	require.NoError(t, os.Truncate(path, 50))
	assert.True(t, IsUnusable(open(2)), "truncated")
	require.NoError(t, os.Remove(path))
	assert.True(t, IsUnusable(open(2)), "missing")
	assert.False(t, IsUnusable(fs.ErrPermission))
}
