package engine

import (
	"math/rand/v2"
	"os"
	"strings"
	"testing"

	"github.com/apache/arrow-go/v18/arrow/array"
	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/planner"
	"compactor/internal/testing/testenv"
)

// newWideTable returns a table of identical files whose columns each have up to the given number of distinct values.
func newWideTable(t *testing.T, columns, distinct, files, rows int) *fixture {
	t.Helper()
	e := newFixture(t, floatSchema(columns), *iceberg.UnpartitionedSpec, iceberg.Properties{table.ParquetCompressionKey: "snappy"})
	b := e.NewRecordBuilder()
	defer b.Release()
	rnd := rand.New(rand.NewPCG(1, 1))
	for c := range columns {
		for range rows {
			b.Field(c).(*array.Float64Builder).Append(float64(rnd.IntN(distinct)))
		}
	}
	e.AppendBatch(b.NewRecordBatch())

	data, _ := e.Files()
	raw, err := os.ReadFile(strings.TrimPrefix(data[0].FilePath(), "file://"))
	require.NoError(t, err)
	for range files - 1 {
		e.addRawFile(raw, int64(rows))
	}
	return e
}

// rewriteInLittleMemory returns the outputs of a verified rewrite.
func (e *fixture) rewriteInLittleMemory(order string) []iceberg.DataFile {
	e.T.Helper()
	plan := e.plan(planner.Options{RewriteAll: true, SortBy: order})
	return rewriteWith(e.T, e.Load(), plan, Options{Memory: minGroupMemory, Parallel: 1, Verify: true})[0].Outputs
}

// The parsed metadata of the input row groups exceeds the memory for one output row group.
func TestFragments_MergedWhenPacking(t *testing.T) {
	testenv.Integration(t)
	e := newFixture(t, floatSchema(50), *iceberg.UnpartitionedSpec, iceberg.Properties{table.ParquetRowGroupLimitKey: "1"})
	e.appendFloats(50, 400, 1)
	e.Commit(func(tx *table.Transaction) {
		require.NoError(t, tx.RemoveProperties([]string{table.ParquetRowGroupLimitKey}))
	})

	outputs := e.rewriteInLittleMemory("")
	require.Len(t, outputs, 1)
	assert.Len(t, outputs[0].SplitOffsets(), 1)
}

// The inputs exceed the memory for one row group, but most of their bytes are the same dictionaries.
func TestFragments_ShareDictionaries(t *testing.T) {
	testenv.SkipIfShort(t)
	outputs := newWideTable(t, 10, 1<<52, 24, 5000).rewriteInLittleMemory("")
	require.Len(t, outputs, 1)
	assert.Len(t, outputs[0].SplitOffsets(), 1)
}

// The decoded rows do not fit in memory, but their pages do.
func TestFragments_MergedWhenSorting(t *testing.T) {
	testenv.SkipIfShort(t)
	e := newWideTable(t, 200, 2, 8, 4000)
	outputs := e.rewriteInLittleMemory("c0, c1")
	require.Len(t, outputs, 1)
	assert.Len(t, outputs[0].SplitOffsets(), 1)

	// Fragments stay in their partition.
	e.Commit(func(tx *table.Transaction) { require.NoError(t, tx.UpdateSpec(true).AddIdentity("c0").Commit()) })
	outputs = e.rewriteInLittleMemory("")
	require.Len(t, outputs, 2)
	for _, df := range outputs {
		assert.Len(t, df.SplitOffsets(), 1)
	}
}

// These rows do not compress, so only the memory that the sort leaves for a row group determines its size.
func TestRowGroups_WideSort(t *testing.T) {
	testenv.Integration(t)
	e := newWideTable(t, 1000, 1<<52, 1, 2000)
	outputs := e.rewriteInLittleMemory("c0")
	require.Len(t, outputs, 1)
	assert.LessOrEqual(t, len(outputs[0].SplitOffsets()), 3)
}
