package datafile

import (
	"cmp"
	"os"
	"slices"
	"testing"

	"github.com/apache/arrow-go/v18/arrow/array"
	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/iceberg/deletefile"
	"compactor/internal/iceberg/snapshot"
	"compactor/internal/testing/localtable"
	"compactor/internal/testing/tabletest"
)

// liveFiles returns the table's data files with their deletes, oldest first.
func liveFiles(t *testing.T, tbl *table.Table) (files []snapshot.File) {
	t.Helper()
	s, err := snapshot.NewLoader().Load(t.Context(), tbl, snapshot.LoadOptions{})
	require.NoError(t, err)
	for _, e := range s.Data {
		applied, err := s.Deletes.ForFile(e)
		require.NoError(t, err)
		files = append(files, snapshot.File{Data: e.File, SequenceNumber: e.Sequence, Entry: e, Applied: applied})
	}
	slices.SortFunc(files, func(a, b snapshot.File) int { return cmp.Compare(a.SequenceNumber, b.SequenceNumber) })
	return files
}

// readIDs inspects files and returns the values of their first column.
func readIDs(t *testing.T, tbl *table.Table, files []snapshot.File, o ReadOptions) (ids []int64) {
	t.Helper()
	var err error
	o.BatchRows, o.BatchBytes = 2, 1<<20
	o.Footers, err = InspectAll(t.Context(), NewSource(tbl), files, nil)
	require.NoError(t, err)

	_, batches, err := Read(t.Context(), NewSource(tbl), files, o)
	require.NoError(t, err)
	for rec, err := range batches {
		require.NoError(t, err)
		ids = append(ids, rec.Column(0).(*array.Int64).Int64Values()...)
	}
	return ids
}

func TestRead_AppliesDeletesInOrder(t *testing.T) {
	e := localtable.New(t, localtable.IDStringSchema, *iceberg.UnpartitionedSpec, nil)
	e.AppendSeries(0, 3)
	e.DeleteByColumn(1, `{"id":1}`, `{"id":4}`) // It is older than the file with ID 4.
	tbl := tabletest.CommitSharedPositionDelete(t, e.AppendSeries(3, 3), []int64{5})
	files := liveFiles(t, tbl)

	assert.Equal(t, []int64{0, 2, 3, 4}, readIDs(t, tbl, files, ReadOptions{}))
	assert.Equal(t, []int64{0, 1, 2, 3, 4, 5}, readIDs(t, tbl, files, ReadOptions{IgnoreDeletes: true}))

	deleted := deletefile.NewBitmap(3)
	deleted.Add(0)
	given := ReadOptions{Deleted: map[string]*deletefile.Bitmap{files[0].Data.FilePath(): deleted}}
	assert.Equal(t, []int64{1, 2, 3, 4}, readIDs(t, tbl, files, given), "a bitmap replaces the delete files")
}

func TestReadKeys_DroppedColumn(t *testing.T) {
	e := localtable.New(t, localtable.IDStringSchema, *iceberg.UnpartitionedSpec, nil)
	e.AppendJSON(`{"id":1,"s":"a"}`, `{"id":2,"s":"b"}`)
	e.DeleteByColumn(2, `{"s":"b"}`)
	e.UpdateSchema(func(u *table.UpdateSchema) { u.DeleteColumn([]string{"s"}) })
	src := NewSource(e.Load())
	files := liveFiles(t, src.Table)
	footers, err := InspectAll(t.Context(), src, files, nil)
	require.NoError(t, err)

	var keys []string
	o := ReadOptions{Footers: footers, BatchRows: 10, BatchBytes: 1 << 20}
	require.NoError(t, ReadKeys(t.Context(), src, files[0], []int{2}, o, func(columns []KeyColumn) {
		for i := range columns[0].Values().Len() {
			keys = append(keys, columns[0].Values().ValueStr(i))
		}
	}))
	assert.Equal(t, []string{"a", "b"}, keys)
}

func TestInspect_NamesCorruptFile(t *testing.T) {
	e := localtable.New(t, localtable.IDStringSchema, *iceberg.UnpartitionedSpec, nil)
	tbl := e.AppendSeries(0, 3)
	files := liveFiles(t, tbl)
	require.NoError(t, os.WriteFile(e.FilesOnDisk()[0], make([]byte, files[0].Data.FileSizeBytes()), 0o600))

	_, err := Inspect(t.Context(), NewSource(tbl), files, nil)
	require.ErrorIs(t, err, ErrUnreadable)
	require.ErrorContains(t, err, files[0].Data.FilePath())
}
