package engine

import (
	"math/rand/v2"
	"testing"

	"github.com/apache/arrow-go/v18/arrow/array"
	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/engine/datafile"
	"compactor/internal/planner"
	"compactor/internal/tableio"
	"compactor/internal/testing/localtable"
	"compactor/internal/testing/testenv"
)

// appendRepeatedStrings appends files that each repeat their own 800 strings of 1,000 bytes. The strings of one
// file fit a dictionary, but those of two do not.
func (e *fixture) appendRepeatedStrings(files, rows int) {
	e.T.Helper()
	random := rand.New(rand.NewPCG(4, 2))
	for range files {
		values := make([]string, 800)
		for i := range values {
			value := make([]byte, 1000)
			for k := range value {
				value[k] = byte('!' + random.IntN(90))
			}
			values[i] = string(value)
		}

		b := e.NewRecordBuilder()
		for range rows {
			b.Field(0).(*array.Int64Builder).Append(random.Int64N(1000))
			b.Field(1).(*array.StringBuilder).Append(values[random.IntN(len(values))])
		}
		e.AppendBatch(b.NewRecordBatch())
		b.Release()
	}
}

func TestGrowth_DictionariesThatCannotBeMerged(t *testing.T) {
	testenv.SkipIfShort(t)
	e := newFixture(t, localtable.IDStringSchema, *iceberg.UnpartitionedSpec, nil)
	e.appendRepeatedStrings(3, 20_000)

	for _, o := range []planner.Options{{}, {SortBy: "id"}, {ClusterBy: "id"}} {
		o.RewriteAll = true
		res := rewriteWith(t, e.Load(), e.plan(o), Options{Verify: true})[0]
		assert.Less(t, res.BytesOut, res.BytesIn*3/2, "%+v", o)
	}
}

// Sorting spreads the repetitions of each string over small row groups, which all need the whole dictionary.
func TestGrowth_SkipsGroupUnlessSettingsExplainIt(t *testing.T) {
	testenv.SkipIfShort(t)
	e := newFixture(t, localtable.IDStringSchema, *iceberg.UnpartitionedSpec, nil)
	e.appendRepeatedStrings(1, 40_000)
	rewrite := func(key, value string) error {
		tbl := e.Commit(func(tx *table.Transaction) { require.NoError(t, tx.SetProperties(iceberg.Properties{key: value})) })
		results, err := New(Options{}).Rewrite(t.Context(), tbl, tableio.New(), e.plan(planner.Options{RewriteAll: true, SortBy: "id"}).Groups)
		require.NoError(t, err)
		return results[0].Err
	}

	before := e.FilesOnDisk()
	err := rewrite(table.ParquetRowGroupSizeBytesKey, "10000")
	require.ErrorIs(t, err, datafile.ErrUnsupported)
	require.ErrorContains(t, err, "would grow more than 10 times")
	assert.Equal(t, before, e.FilesOnDisk())

	require.NoError(t, rewrite(table.ParquetDictSizeBytesKey, "1048576"))
}
