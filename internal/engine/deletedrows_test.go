package engine

import (
	"strconv"
	"testing"

	"github.com/apache/iceberg-go"
	iceio "github.com/apache/iceberg-go/io"
	"github.com/apache/iceberg-go/table/dv"
	"github.com/stretchr/testify/require"

	"compactor/internal/iceberg/snapshot"
)

func TestReadDeletedRows_OpensPuffinFileOnce(t *testing.T) {
	const count = 5
	storage := &remoteStorage{WriteFileIO: iceio.LocalFS{}, opened: map[string]int{}}
	w := dv.NewDVWriter(storage, func(int32) *iceberg.PartitionSpec { return iceberg.UnpartitionedSpec })
	for i := range count {
		require.NoError(t, w.Add(strconv.Itoa(i), []int64{int64(i)}, 0, nil))
	}
	vectors, err := w.Flush(t.Context(), remotePrefix+t.TempDir()+"/deletes.puffin")
	require.NoError(t, err)

	var files []snapshot.File
	for _, v := range vectors {
		data, err := iceberg.NewDataFileBuilder(*iceberg.UnpartitionedSpec, iceberg.EntryContentData, *v.ReferencedDataFile(),
			iceberg.ParquetFile, nil, nil, nil, count, 100)
		require.NoError(t, err)
		files = append(files, snapshot.File{Data: data.Build(), Applied: snapshot.Applied{Vector: &snapshot.Entry{File: v}}})
	}

	deleted, err := readDeletedRows(t.Context(), storage, files, writerDeletes)
	require.NoError(t, err)
	for i := range count {
		require.Equal(t, []int64{int64(i)}, deleted[strconv.Itoa(i)].Positions())
	}
	storage.assertOpenedOnce(t, 1)
}
