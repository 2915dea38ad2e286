package compact_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/apache/arrow-go/v18/parquet/file"
	"github.com/apache/iceberg-go"
	"github.com/stretchr/testify/require"

	"compactor/internal/iceberg/history"
	"compactor/internal/outcome"
	"compactor/internal/testing/steptest"
	"compactor/internal/testing/tabletest"
	"compactor/pkg/maintenance"
)

// createFromFieldID creates a table whose column id has the given field ID. A catalog numbers new columns from 1, so the
// metadata is edited.
func createFromFieldID(f *steptest.Fixture, id int) {
	f.CreateTable(f.Ident)
	f.EditMetadata(func(meta map[string]any) {
		meta["schemas"] = []any{iceberg.NewSchema(0,
			iceberg.NestedField{ID: id, Name: "id", Type: iceberg.PrimitiveTypes.Int64},
			iceberg.NestedField{ID: 2, Name: "s", Type: iceberg.PrimitiveTypes.String})}
	})
}

// deleteKey commits an equality delete on the column id, whose field ID is fieldID.
func deleteKey(f *steptest.Fixture, fieldID, key int) {
	tbl := f.Load()
	keys := tabletest.WriteFile(f.T, tbl, tabletest.SequentialRows(key, 1))
	b, err := iceberg.NewDataFileBuilder(tbl.Spec(), iceberg.EntryContentEqDeletes, keys.FilePath(), iceberg.ParquetFile,
		keys.Partition(), nil, nil, keys.Count(), keys.FileSizeBytes())
	require.NoError(f.T, err)
	f.CommitUnchecked(nil, b.EqualityFieldIDs([]int{fieldID}).Build())
}

// idsOfOnlyFile reads the column id of the table's only file. iceberg-go cannot scan a column with the field ID 0.
func idsOfOnlyFile(f *steptest.Fixture) []int64 {
	files := steptest.CurrentFiles(f.T, f.Load())
	require.Len(f.T, files, 1)
	reader, err := file.OpenParquetFile(strings.TrimPrefix(files[0].FilePath(), "file://"), false)
	require.NoError(f.T, err)
	defer func() { require.NoError(f.T, reader.Close()) }()

	var ids []int64
	for i := range reader.NumRowGroups() {
		column, err := reader.RowGroup(i).Column(0)
		require.NoError(f.T, err)
		values, ok := column.(*file.Int64ColumnChunkReader)
		require.True(f.T, ok)
		batch := make([]int64, reader.RowGroup(i).NumRows())
		_, n, err := values.ReadBatch(int64(len(batch)), batch, make([]int16, len(batch)), nil)
		require.NoError(f.T, err)
		ids = append(ids, batch[:n]...)
	}
	return ids
}

// Each step must treat a column with the field ID 0 like one with the field ID 1.
func TestFieldIDZero_EveryStep(t *testing.T) {
	for name, order := range map[string]string{"observed order": "", "requested order": "id desc"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var observed [2][]any
			for id := range 2 {
				f := steptest.New(t, steptest.Options{})
				if order != "" {
					f.Settings["defaults.compact.sort_order"] = order
				}
				createFromFieldID(f, id)
				tabletest.AppendFiles(t, f.Load(), 6, 3)
				requireStatus(f, maintenance.ManifestsOptions{}, outcome.Done)
				requireStatus(f, maintenance.CompactOptions{}, outcome.Done)
				ids := idsOfOnlyFile(f)
				require.Len(t, ids, 18)

				path := steptest.CurrentFiles(t, f.Load())[0].FilePath()
				tabletest.CommitDuckDBDelete(t, f.Load(), path, path, int64(slices.Index(ids, 4)))
				deleteKey(f, id, 7)
				requireStatus(f, steptest.ConvertOptions(), outcome.Done)
				deleteKey(f, id, 9)
				tabletest.Append(t, f.Load(), tabletest.SequentialRows(18, 2))
				rep := f.RewriteAll()
				requireStatus(f, maintenance.StatisticsOptions{}, outcome.Done)
				require.Equal(t, "17", f.DistinctCounts(history.Head(f.Load()))[int32(id)])

				f.Settings["defaults.expire.enabled"] = "true"
				f.Settings["defaults.orphans.enabled"] = "true"
				_, err := f.Run(maintenance.CompactOptions{})
				require.NoError(t, err)
				require.Empty(t, checkTable(f).Findings)
				require.ElementsMatch(t, []int64{0, 1, 2, 3, 5, 6, 8, 10, 11, 12, 13, 14, 15, 16, 17, 18, 19}, idsOfOnlyFile(f))

				files := steptest.CurrentFiles(t, f.Load())
				require.NotEmpty(t, files[0].UpperBoundValues()[id])
				observed[id] = []any{
					ids, idsOfOnlyFile(f), rep.Notes, files[0].SortOrderID(),
					files[0].LowerBoundValues()[id], files[0].UpperBoundValues()[id], files[0].ValueCounts()[id],
				}
			}
			require.Equal(t, observed[1], observed[0])
		})
	}
}
