package datafile

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/apache/iceberg-go"
	iceio "github.com/apache/iceberg-go/io"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/iceberg/snapshot"
	"compactor/internal/iceberg/sortorder"
	"compactor/internal/scalar"
	"compactor/internal/testing/localtable"
)

func TestWriter_DescribesFileThatReadsBack(t *testing.T) {
	tbl := localtable.New(t, localtable.IDStringSchema, *iceberg.UnpartitionedSpec, nil).Load()
	view, err := new(WriterTables).Get(tbl, map[int]string{1: "full", 2: "truncate(2)"}, false)
	require.NoError(t, err)
	layout, err := NewLayout(view, sortorder.Sorting{}, false)
	require.NoError(t, err)

	rec := localtable.BatchJSON(t, tbl, `{"id":7,"s":"apple"}`, `{"id":-1,"s":null}`, `{"id":3,"s":"pear"}`)
	path := filepath.Join(t.TempDir(), "out.parquet")
	w, err := layout.Create(iceio.LocalFS{}, path, 100, 1<<20, rec)
	require.NoError(t, err)
	require.NoError(t, w.Write(t.Context(), rec))
	df, err := w.Close(nil)
	require.NoError(t, err)

	info, err := os.Stat(path)
	require.NoError(t, err)
	assert.Equal(t, info.Size(), df.FileSizeBytes())
	assert.Equal(t, map[int]int64{1: 0, 2: 1}, df.NullValueCounts())
	long := func(n int64) []byte { return scalar.EncodeBound(iceberg.PrimitiveTypes.Int64, n) }
	assert.Equal(t, map[int][]byte{1: long(-1), 2: []byte("ap")}, df.LowerBoundValues())
	assert.Equal(t, map[int][]byte{1: long(7), 2: []byte("pf")}, df.UpperBoundValues())
	assert.Equal(t, []int64{7, -1, 3}, readIDs(t, tbl, []snapshot.File{{Data: df}}, ReadOptions{}))
}
