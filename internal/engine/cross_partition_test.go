package engine

import (
	"testing"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/planner"
	"compactor/internal/planner/tableplan"
	"compactor/internal/testing/localtable"
	"compactor/internal/testing/testenv"
)

// When iceberg-go deletes rows from files with an older partition spec, it writes the position
// delete file with the current spec. Only some readers apply those deletes.
func TestRewrite_SkipsFilesWithCrossPartitionDeletes(t *testing.T) {
	for _, metrics := range []string{"counts", "truncate(16)", "full"} {
		t.Run(metrics, func(t *testing.T) {
			e := newFixture(t, localtable.IDStringSchema, *iceberg.UnpartitionedSpec, iceberg.Properties{
				"write.delete.mode": "merge-on-read", "write.metadata.metrics.default": metrics,
			})
			e.AppendSeries(0, 5)
			e.AppendSeries(5, 5)
			e.AppendSeries(10, 5)
			bucket := iceberg.BucketTransform{NumBuckets: 2}
			e.Commit(func(tx *table.Transaction) {
				require.NoError(t, tx.UpdateSpec(true).AddField("id", bucket, "b").Commit())
			})
			e.AppendSeries(15, 5)
			stale := e.plan(planner.Options{RewriteAll: true})
			require.Empty(t, stale.Skipped)

			_, err := e.Load().Delete(t.Context(), iceberg.IsIn(iceberg.Reference("id"), int64(1), int64(7)), nil)
			require.NoError(t, err)
			require.Len(t, e.rows(), 20, "iceberg-go does not apply its own deletes")

			planned := e.plan(planner.Options{RewriteAll: true})
			require.Len(t, planned.Skipped, 1)
			assert.Equal(t, 2, planned.Skipped[0].Files)
			assert.Contains(t, planned.Skipped[0].Reason, "from another partition")

			fresh, err := tableplan.Refresh(t.Context(), e.Load(), stale)
			require.NoError(t, err)
			assert.Len(t, fresh.Skipped, 1, "the group with the old spec is skipped")

			e.compactAndCompare(planner.Options{RewriteAll: true}, Options{})
			data, deletes := e.Files()
			old := 0
			for _, df := range data {
				old += boolToInt(df.SpecID() == 0)
			}
			assert.Equal(t, 2, old, "only the file that no delete references was rewritten")
			assert.Len(t, deletes, 1)
		})
	}
}

// A group's outputs must be in the same partition as its inputs, for every partition value type.
func TestRewrite_PreservesPartitionValues(t *testing.T) {
	testenv.Integration(t)
	bucket, truncate := iceberg.BucketTransform{NumBuckets: 5}, iceberg.TruncateTransform{Width: 4}
	for id, transforms := range map[int][]iceberg.Transform{
		1: {bucket, truncate}, 2: {}, 3: {bucket, truncate}, 4: {bucket, truncate}, 7: {bucket, truncate}, 8: {bucket, truncate},
		9: {bucket, truncate}, 10: {bucket, iceberg.YearTransform{}, iceberg.MonthTransform{}, iceberg.DayTransform{}},
		11: {bucket, iceberg.YearTransform{}, iceberg.MonthTransform{}, iceberg.DayTransform{}, iceberg.HourTransform{}},
		12: {iceberg.HourTransform{}, iceberg.VoidTransform{}}, 14: {bucket}, 15: {bucket}, 16: {bucket, truncate},
	} {
		for _, transform := range append(transforms, iceberg.IdentityTransform{}) {
			field, _ := wideSchema().FindFieldByID(id)
			t.Run(field.Name+" "+transform.String(), func(t *testing.T) {
				spec := iceberg.NewPartitionSpec(iceberg.PartitionField{SourceIDs: []int{id}, FieldID: 1000, Name: "part", Transform: transform})
				e := newFixture(t, wideSchema(), spec, nil)
				for range 2 {
					e.AppendBatch(withSpecialFloats(localtable.BatchJSON(t, e.Load(), wideRow(3), wideRow(4)), 4))
				}

				e.compactAndCompare(planner.Options{RewriteAll: true}, Options{})
				data, _ := e.Files()
				assert.LessOrEqual(t, len(data), 2)
			})
		}
	}
}
