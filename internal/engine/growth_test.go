package engine

import (
	"bytes"
	"math/rand/v2"
	"testing"

	"github.com/apache/arrow-go/v18/arrow/array"
	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/rs/zerolog"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/engine/datafile"
	"compactor/internal/planner"
	"compactor/internal/store/tableio"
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
	testenv.Integration(t)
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

	// Some writers spell out their defaults.
	require.ErrorIs(t, rewrite(table.ParquetDictSizeBytesKey, "2097152"), datafile.ErrUnsupported)
	require.ErrorIs(t, rewrite(table.ParquetRowGroupLimitKey, "1048576"), datafile.ErrUnsupported)
	require.NoError(t, rewrite(table.ParquetRowGroupLimitKey, "1000"))
}

// Each spilled block has its own copy of the strings, and so has the sort key of each row.
func TestGrowth_SortThatSpills(t *testing.T) {
	testenv.Long(t)
	e := newFixture(t, localtable.IDStringSchema, *iceberg.UnpartitionedSpec, nil)
	e.appendRepeatedStrings(2, 300_000)

	for _, key := range []string{"id", "s"} {
		var log bytes.Buffer
		planned := e.plan(planner.Options{RewriteAll: true, SortBy: key})
		res := rewriteWith(t, e.Load(), planned, Options{Memory: 104 * mib, Logger: zerolog.New(&log)})[0]
		assert.Contains(t, log.String(), "sort spilled", key)
		assert.Less(t, res.BytesOut, 8*res.BytesIn, key)
	}
}
