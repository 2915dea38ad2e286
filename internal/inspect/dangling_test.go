package inspect

import (
	"testing"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/iceberg/manifest"
	"compactor/internal/testing/localtable"
	"compactor/internal/testing/tabletest"
)

func TestTable_CountsDanglingDeletesApart(t *testing.T) {
	tbl := localtable.New(t, localtable.IDStringSchema, *iceberg.UnpartitionedSpec, iceberg.Properties{"write.delete.mode": "merge-on-read"})
	deletes := func() Deletes {
		h, err := Table(t.Context(), tbl.Load(), Options{TargetFileSize: 1 << 20})
		require.NoError(t, err)
		return h.Deletes
	}

	// Each kind of delete file: for one data file, for the partition, and by key.
	tbl.AppendSeries(0, 10)
	old := tbl.AppendSeries(10, 10)
	oldFiles, _ := tbl.Files()
	tabletest.CommitSharedPositionDelete(t, old, []int64{1, 11})
	tabletest.DeleteWhere(t, tbl.Load(), iceberg.EqualTo(iceberg.Reference("id"), int64(2)))
	tbl.DeleteByColumn(1, `{"id": 3}`)
	require.Equal(t, Deletes{PositionFiles: 2, EqualityFiles: 1, Rows: 3, Ratio: 0.15, EqualityRecords: 1, EstimatedRatio: 0.2}, deletes())

	// Another compactor replaces the data files, and leaves the deletes.
	head := tbl.AppendSeries(20, 16)
	tbl.CommitChanges(head, manifest.FileChanges{SnapshotID: head.CurrentSnapshot().SnapshotID, Remove: oldFiles, Operation: table.OpDelete})
	require.Equal(t, Deletes{PositionFiles: 2, EqualityFiles: 1, DanglingFiles: 3, DanglingRecords: 4}, deletes())
}
