package inspect

import (
	"testing"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/iceberg/manifest"
	"compactor/internal/testing/localtable"
)

func TestTable_CountsPositionDeleteFiles(t *testing.T) {
	for name, c := range map[string]struct {
		rows, deleted        int64
		isVector, isUpgraded bool
		scanCost             float64
		advice               string
	}{
		"a tenth":           {rows: 44e6, deleted: 4e6, scanCost: 2.1, advice: "upgrade to format version 3"},
		"a fiftieth":        {rows: 41e6, deleted: 8e5, scanCost: 1.2, advice: "lower compact.delete_ratio_threshold"},
		"after an upgrade":  {rows: 44e6, deleted: 4e6, isUpgraded: true, scanCost: 2.1, advice: "compact --rewrite-deletes"},
		"a deletion vector": {rows: 44e6, deleted: 4e6, isVector: true, scanCost: 1.1},
		"few deletes":       {rows: 4e9, deleted: 4e6, scanCost: 1},
		"few rows":          {rows: 44e3, deleted: 4e3, scanCost: 2.1},
	} {
		t.Run(name, func(t *testing.T) {
			e := localtable.New(t, localtable.IDStringSchema, *iceberg.UnpartitionedSpec, nil)
			tbl := e.AppendSeries(0, 1)
			upgrade := func(tx *table.Transaction) { require.NoError(t, tx.UpgradeFormatVersion(3)) }
			describe := func(content iceberg.ManifestEntryContent, name string, format iceberg.FileFormat, rows int64) *iceberg.DataFileBuilder {
				b, err := iceberg.NewDataFileBuilder(tbl.Spec(), content, tbl.Location()+name, format, nil, nil, nil, rows, 1<<30)
				require.NoError(t, err)
				return b
			}

			data := describe(iceberg.EntryContentData, "/data.parquet", iceberg.ParquetFile, c.rows).Build()
			deletes := describe(iceberg.EntryContentPosDeletes, "/deletes.parquet", iceberg.ParquetFile, c.deleted)
			if c.isVector {
				tbl = e.Commit(upgrade)
				deletes = describe(iceberg.EntryContentPosDeletes, "/deletes.puffin", iceberg.PuffinFile, c.deleted).ContentOffset(4).ContentSizeInBytes(100)
			}
			tbl = e.CommitChanges(tbl, manifest.FileChanges{
				SnapshotID: tbl.CurrentSnapshot().SnapshotID, Operation: table.OpOverwrite,
				Add: []manifest.AddedFile{{File: data}, {File: deletes.ReferencedDataFile(data.FilePath()).Build()}},
			})
			if c.isUpgraded {
				tbl = e.Commit(upgrade)
			}

			h, err := Table(t.Context(), tbl, Options{TargetFileSize: 512 << 20, ManifestSize: 8 << 20})
			require.NoError(t, err)
			require.InDelta(t, c.scanCost, h.ScanCost, 0.01)
			if c.advice == "" {
				require.Empty(t, h.Notes)
			} else {
				require.Len(t, h.Notes, 1)
				require.Contains(t, h.Notes[0], c.advice)
			}
		})
	}
}

func TestTable_CountsFilesOfOlderSpecs(t *testing.T) {
	e := localtable.New(t, localtable.IDStringSchema, *iceberg.UnpartitionedSpec, nil)
	inspect := func(tbl *table.Table) Health {
		h, err := Table(t.Context(), tbl, Options{TargetFileSize: 512 << 20, ManifestSize: 8 << 20})
		require.NoError(t, err)
		return h
	}

	e.AppendSeries(0, 1)
	require.Empty(t, inspect(e.AppendSeries(1, 1)).Notes)

	e.Commit(func(tx *table.Transaction) {
		require.NoError(t, tx.UpdateSpec(true).AddField("id", iceberg.BucketTransform{NumBuckets: 2}, "bucket").Commit())
	})
	h := inspect(e.AppendSeries(2, 1))
	require.EqualValues(t, 2, h.Data.OlderSpecFiles)
	require.Len(t, h.Notes, 1)
	require.Contains(t, h.Notes[0], "2 files have the old partitioning; `compact --rewrite-all` repartitions them")

	// A run moves the files of a finer spec.
	coarser := e.Commit(func(tx *table.Transaction) { require.NoError(t, tx.UpdateSpec(true).RemoveField("bucket").Commit()) })
	require.Equal(t, []string{"1 file has the old partitioning; compaction repartitions the files that it rewrites"}, inspect(coarser).Notes)
}
