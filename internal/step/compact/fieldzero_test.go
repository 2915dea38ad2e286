package compact_test

import (
	"encoding/json"
	"fmt"
	"testing"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/iceberg/history"
	"compactor/internal/outcome"
	"compactor/internal/testing/steptest"
	"compactor/internal/testing/tabletest"
	"compactor/pkg/maintenance"
)

// createFromFieldID creates a table whose column id has the given field ID. A catalog numbers new columns from 1, so the
// metadata is edited. layout is "partitioned", "sorted" or "plain".
func createFromFieldID(f *steptest.Fixture, id int, version, layout string) {
	f.CreateTable(f.Ident, steptest.WithProps(table.PropertyFormatVersion, version))
	f.EditMetadata(func(meta map[string]any) {
		meta["schemas"] = []any{iceberg.NewSchema(0,
			iceberg.NestedField{ID: id, Name: "id", Type: iceberg.PrimitiveTypes.Int64},
			iceberg.NestedField{ID: 2, Name: "s", Type: iceberg.PrimitiveTypes.String})}
		switch layout {
		case "partitioned":
			meta["last-partition-id"] = 1000
			meta["partition-specs"] = json.RawMessage(fmt.Sprintf(
				`[{"spec-id":0,"fields":[{"source-id":%d,"field-id":1000,"name":"part","transform":"truncate[1000]"}]}]`, id))
		case "sorted":
			meta["default-sort-order-id"] = 1
			meta["sort-orders"] = json.RawMessage(fmt.Sprintf(
				`[{"order-id":1,"fields":[{"source-id":%d,"transform":"identity","direction":"desc","null-order":"nulls-last"}]}]`, id))
		}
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

// Each step must treat a column with the field ID 0 like one with the field ID 1.
func TestFieldIDZero_EveryStep(t *testing.T) {
	for layout, version := range map[string]string{"plain": "2", "partitioned": "3", "sorted": "2"} {
		t.Run(layout, func(t *testing.T) {
			t.Parallel()
			var observed [2][]any
			for id := range 2 {
				f := steptest.New(t, steptest.Options{})
				createFromFieldID(f, id, version, layout)
				rows := tabletest.Rows(t, tabletest.AppendFiles(t, f.Load(), 6, 3))
				requireStatus(f, maintenance.ManifestsOptions{}, outcome.Done)
				requireStatus(f, maintenance.CompactOptions{}, outcome.Done)
				require.ElementsMatch(t, rows, tabletest.Rows(t, f.Load()))

				f.DeleteByPosition(4)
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
				require.ElementsMatch(t, withoutIDs(rows, 4, 7, 9), withoutIDs(tabletest.Rows(t, f.Load()), 18, 19))

				files := steptest.CurrentFiles(t, f.Load())
				require.Len(t, files, 1)
				require.NotEmpty(t, files[0].UpperBoundValues()[id])
				observed[id] = []any{
					tabletest.Rows(t, f.Load()), rep.Notes, files[0].SortOrderID(), files[0].Partition(),
					files[0].LowerBoundValues()[id], files[0].UpperBoundValues()[id], files[0].ValueCounts()[id],
				}
			}
			require.Equal(t, observed[1], observed[0])
		})
	}
}
