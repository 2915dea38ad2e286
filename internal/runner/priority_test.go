package runner

import (
	"fmt"
	"testing"
	"time"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"
)

// No table starves, however short the maintenance window is.
func TestFairOrder_PreventsStarvation(t *testing.T) {
	t.Parallel()
	var neediest []*tableRun
	for _, compactedAt := range []int64{3, 4, 5, 1, 2} {
		neediest = append(neediest, &tableRun{lastCompacted: time.Unix(compactedAt, 0)})
	}

	reached := map[*tableRun]bool{}
	for range 1000 {
		order := fairOrder(neediest)
		require.ElementsMatch(t, neediest, order)
		require.Same(t, neediest[0], order[0], "the table with the most work goes first")
		require.Same(t, neediest[3], order[1], "the least recently compacted table goes second")
		reached[order[2]] = true
	}
	require.Len(t, reached, 3, "every other table goes third in some run")

	neediest[0].lastCompacted = time.Unix(6, 0)
	require.Equal(t, []*tableRun{neediest[3], neediest[0]}, fairOrder(neediest)[:2], "the table that ended the last run goes second")
}

// metadataWithSummary returns metadata with one snapshot whose summary is props, or with no
// snapshot if props is nil.
func metadataWithSummary(t *testing.T, props iceberg.Properties) table.Metadata {
	t.Helper()
	schema := iceberg.NewSchema(0, iceberg.NestedField{ID: 1, Name: "id", Type: iceberg.PrimitiveTypes.Int64})
	md, err := table.NewMetadata(schema, iceberg.UnpartitionedSpec, table.UnsortedSortOrder, "s3://lake/t", nil)
	require.NoError(t, err)
	if props == nil {
		return md
	}

	b, err := table.MetadataBuilderFromBase(md, "")
	require.NoError(t, err)
	schemaID := 0
	require.NoError(t, b.AddSnapshot(&table.Snapshot{
		SnapshotID: 1, SequenceNumber: 1, TimestampMs: md.LastUpdatedMillis() + 1, ManifestList: "s3://lake/t/l.avro",
		Summary: &table.Summary{Operation: table.OpAppend, Properties: props}, SchemaID: &schemaID,
	}))
	require.NoError(t, b.SetSnapshotRef(table.MainBranch, 1, table.BranchRef))
	md, err = b.Build()
	require.NoError(t, err)
	return md
}

func TestEstimatePlan_RanksByFilesSavedPerByte(t *testing.T) {
	t.Parallel()
	const target = 512 << 20
	benefit := func(files, deleteFiles, bytes int64) float64 {
		totals := iceberg.Properties{"total-data-files": fmt.Sprint(files), "total-delete-files": fmt.Sprint(deleteFiles), "total-files-size": fmt.Sprint(bytes)}
		return estimatePlan(metadataWithSummary(t, totals), target).Benefit()
	}

	for _, props := range []iceberg.Properties{nil, {}, {"total-data-files": "many", "total-files-size": "-5"}} {
		require.Nil(t, estimatePlan(metadataWithSummary(t, props), target), props)
	}
	require.Zero(t, benefit(1, 0, 100<<20), "one small file")
	require.Zero(t, benefit(10, 0, 10*target), "full files")
	require.IsDecreasing(t, []float64{benefit(120, 0, 4<<20), benefit(5, 0, 5<<10), benefit(120, 0, 12<<30), benefit(10, 5, 10*target), 0})
}
