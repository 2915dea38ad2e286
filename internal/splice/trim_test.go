package splice

import (
	"bytes"
	"context"
	"math"
	"testing"

	"github.com/apache/iceberg-go"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/rewritetest"
	"compactor/internal/splice/column"
	"compactor/internal/splice/schema"
	"compactor/internal/testenv"
)

// rewriteWithoutRows rewrites a file without the rows for which deleted returns true.
func rewriteWithoutRows(t *testing.T, sc *iceberg.Schema, o Options, raw []byte, deleted func(pos int64) bool) ([]byte, column.Counts) {
	t.Helper()
	f, err := OpenBytes(raw, &schema.Resolver{Schema: sc})
	require.NoError(t, err)
	var rowGroups []RowGroup
	for _, rg := range f.RowGroups() {
		rg, err = rg.WithoutRows(deleted).Load()
		require.NoError(t, err)
		rowGroups = append(rowGroups, rg)
	}

	var out bytes.Buffer
	w := NewWriter(&out, f.Schema, o)
	require.NoError(t, w.WriteRowGroup(context.Background(), rowGroups))

	_, err = w.Close()
	require.NoError(t, err)
	return out.Bytes(), w.Counts()
}

func atPositions(rows ...int64) func(int64) bool {
	set := make(map[int64]bool)
	for _, r := range rows {
		set[r] = true
	}
	return func(pos int64) bool { return set[pos] }
}

// For every type, encoding and page version, decoding only the pages with deleted rows must give the
// same result as decoding all pages.
func TestTrim_DecodesOnlyAffectedPages(t *testing.T) {
	testenv.Integration(t)
	const rows = 600
	type pattern struct {
		name    string
		deleted func(int64) bool
	}

	// Whether half of the bytes can be moved depends on where pages end.
	half := pattern{"half", func(pos int64) bool { return pos < 300 && pos%3 == 0 }}
	patterns := []pattern{
		{"one", atPositions(rows / 3)},
		{"borders", atPositions(0, 49, 50, 99, rows-1)},
		{"contiguous range", func(pos int64) bool { return pos >= 100 && pos < 260 }},
		{"first and last rows", func(pos int64) bool { return pos < 60 || pos >= 540 }},
		{"many", func(pos int64) bool { return pos < 200 && pos%3 == 0 }},
	}

	for i, cell := range corpusCells() {
		// Each cell tests a different third of the columns.
		var fields []iceberg.NestedField
		for n, f := range rewritetest.CorpusSchema().Fields() {
			if n%3 == i%3 {
				fields = append(fields, f)
			}
		}

		sc := iceberg.NewSchema(0, fields...)
		for _, p := range []pattern{patterns[i%len(patterns)], half} {
			t.Run(cell.String()+"-"+p.name, func(t *testing.T) {
				t.Parallel()
				rec, err := rewritetest.CorpusBatch(sc, cell.Nulls, rows, uint64(i))
				require.NoError(t, err)
				raw, err := rewritetest.WriteCell(cell, rec)
				require.NoError(t, err)
				o := Options{Column: columnOptions(), Workers: 2}
				o.Column.SmallPageBytes = 0
				got, counts := rewriteWithoutRows(t, sc, o, raw, p.deleted)
				o.TrimBytes = math.MaxInt64
				want, whole := rewriteWithoutRows(t, sc, o, raw, p.deleted)
				assert.Zero(t, whole.Trimmed)
				if cell.Nulls != "all" && p.name != half.name { // an all-null column has a single page
					assert.Positive(t, counts.Trimmed)
					assert.Positive(t, counts.Moved+counts.Reindexed+counts.JoinedFromDictionary+counts.Transcoded)
					assert.Less(t, counts.ChunksDecoded, whole.ChunksDecoded)
				}
				assertSameValues(t, got, want)
				assertSameStatistics(t, sc, want, got)
				checkIndexes(t, got)
			})
		}
	}
}

// assertSameStatistics compares the column statistics of two files.
func assertSameStatistics(t *testing.T, sc *iceberg.Schema, want, got []byte) {
	t.Helper()
	a, err := OpenBytes(want, &schema.Resolver{Schema: sc})
	require.NoError(t, err)
	b, err := OpenBytes(got, &schema.Resolver{Schema: sc})
	require.NoError(t, err)
	require.Len(t, b.Footer.RowGroups, 1)

	for _, c := range b.Schema.Columns() {
		left, right := a.Footer.RowGroups[0].Columns[c.Source].Meta, b.Footer.RowGroups[0].Columns[c.Source].Meta
		assert.Equal(t, left.NumValues, right.NumValues, left.Path)

		if c.Descriptor.MaxRep > 0 {
			// arrow-go v18.8.0 omits values from the bounds of lists and maps with nulls, and moved
			// pages keep those bounds.
			left.Statistics.Min, left.Statistics.Max = right.Statistics.Min, right.Statistics.Max
		}
		assert.Equal(t, left.Statistics, right.Statistics, left.Path)
	}
}
