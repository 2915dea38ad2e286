package engine

import (
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/apache/arrow-go/v18/arrow/array"
	"github.com/apache/iceberg-go"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/iceberg/sortorder"
	"compactor/internal/planner"
	"compactor/internal/planner/tableplan"
	"compactor/internal/testing/testenv"
)

// newRandomTable returns a table in which every file spans the whole range of values. It has a
// skewed integer column, a uniform integer column and a string column with some nulls.
func newRandomTable(t *testing.T, files, rows int) *fixture {
	t.Helper()
	e := newFixture(t, iceberg.NewSchema(0,
		iceberg.NestedField{ID: 1, Name: "a", Type: iceberg.PrimitiveTypes.Int64}, iceberg.NestedField{ID: 2, Name: "b", Type: iceberg.PrimitiveTypes.Int64},
		iceberg.NestedField{ID: 3, Name: "s", Type: iceberg.PrimitiveTypes.String}), *iceberg.UnpartitionedSpec, nil)

	rnd := rand.New(rand.NewPCG(1, 1))
	for range files {
		b := e.NewRecordBuilder()
		for range rows {
			b.Field(0).(*array.Int64Builder).Append(int64(1000 / (rnd.Float64() + 0.001)))
			b.Field(1).(*array.Int64Builder).Append(rnd.Int64N(1000) - 500)
			if rnd.IntN(10) == 0 {
				b.Field(2).AppendNull()
			} else {
				b.Field(2).(*array.StringBuilder).Append(fmt.Sprintf("same prefix %03d", rnd.IntN(500)))
			}
		}
		e.AppendBatch(b.NewRecordBatch())
		b.Release()
	}
	return e
}

// matchingFileRatio returns the average fraction of files whose bounds for an integer column
// contain a probe value. The probes are the lower and upper bounds of all files.
func matchingFileRatio(files []iceberg.DataFile, id int) float64 {
	decode := func(raw []byte) int64 { return int64(binary.LittleEndian.Uint64(raw)) }
	hits, probes := 0, 0
	for _, f := range files {
		for _, value := range []int64{decode(f.LowerBoundValues()[id]), decode(f.UpperBoundValues()[id])} {
			probes++
			for _, o := range files {
				hits += boolToInt(decode(o.LowerBoundValues()[id]) <= value && value <= decode(o.UpperBoundValues()[id]))
			}
		}
	}
	return float64(hits) / float64(probes*len(files))
}

func TestCluster_UsesAllColumns(t *testing.T) {
	testenv.Integration(t)
	for _, strategy := range []string{sortorder.StrategyZOrder, sortorder.StrategyHilbert, sortorder.StrategyAuto} {
		t.Run(strategy, func(t *testing.T) {
			e := newRandomTable(t, 12, 4000)
			o := planner.Options{RewriteAll: true, TargetFileSize: 5 << 10, MaxGroupBytes: 1 << 30, Strategy: strategy, ClusterBy: "a, b, s"}

			out := e.compactAndCompare(o, Options{Verify: true})

			require.Len(t, out.results, 1)
			data, _ := e.Files()
			require.Greater(t, len(data), 8)
			t.Logf("%d files, matching ratio %.2f for a, %.2f for b", len(data), matchingFileRatio(data, 1), matchingFileRatio(data, 2))
			assert.Less(t, matchingFileRatio(data, 1), 0.75)
			assert.Less(t, matchingFileRatio(data, 2), 0.75)
		})
	}

	e := newRandomTable(t, 3, 50)
	for wantErr, o := range map[string]planner.Options{
		"combined with a sort order": {ClusterBy: "a", SortBy: "b"},
		"or with strategy binpack":   {ClusterBy: "a", Strategy: sortorder.StrategyBinpack},
	} {
		_, err := tableplan.NewBatches(o, "").Next(t.Context(), e.Load())
		assert.ErrorContains(t, err, wantErr)
	}

	p, err := tableplan.NewBatches(planner.Options{ClusterBy: "a, nosuch"}, "").Next(t.Context(), e.Load())
	require.NoError(t, err)
	assert.Contains(t, p.Reason, `cluster by "a, nosuch": `)
}
