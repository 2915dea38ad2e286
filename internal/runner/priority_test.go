package runner

import (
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

func TestEstimateBenefit(t *testing.T) {
	t.Parallel()
	const target = 100
	for name, c := range map[string]struct {
		props iceberg.Properties
		want  compactionBenefit
	}{
		"no snapshot":    {nil, compactionBenefit{}},
		"no totals":      {iceberg.Properties{}, compactionBenefit{}},
		"invalid totals": {iceberg.Properties{"total-data-files": "many", "total-files-size": "-5"}, compactionBenefit{}},
		"one file":       {iceberg.Properties{"total-data-files": "1", "total-files-size": "40"}, compactionBenefit{Files: 1}},
		"full files":     {iceberg.Properties{"total-data-files": "10", "total-files-size": "1000"}, compactionBenefit{Files: 10}},
		"few bytes in ten files": {
			iceberg.Properties{"total-data-files": "10", "total-files-size": "100"}, compactionBenefit{SmallBytes: 90, Files: 10},
		},
		"files of half the target size": {
			iceberg.Properties{"total-data-files": "20", "total-files-size": "1000"}, compactionBenefit{SmallBytes: 500, Files: 20},
		},
		"full files with deletes": {
			iceberg.Properties{"total-data-files": "10", "total-files-size": "1000", "total-delete-files": "5"},
			compactionBenefit{SmallBytes: 500, Files: 10, DeleteFiles: 5},
		},
	} {
		require.Equal(t, c.want, estimateBenefit(metadataWithSummary(t, c.props), target), name)
	}
}
