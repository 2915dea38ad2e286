package splice

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/apache/iceberg-go"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/parallel"
	"compactor/internal/parquet"
	"compactor/internal/testing/rewritetest"
	"compactor/internal/testing/testenv"
)

func pick[T any](r *rand.Rand, choices ...T) T { return choices[r.IntN(len(choices))] }

func randomOptions(r *rand.Rand) Options {
	o := columnOptions()
	o.V2, o.Codec = pick(r, false, true), pick(r, parquet.Uncompressed, parquet.Snappy, parquet.Zstd)
	o.Recompress = pick(r, false, true)
	o.SmallPageBytes, o.DictionaryBytes = pick(r, 0, 300, 1<<20), pick(r, 0, 400, 1<<20, 1<<20)
	o.PageBytes, o.PageRows = pick(r, 500, 1<<20), pick(r, 33, 200, 20_000)
	return Options{Column: o, Workers: parallel.NewSemaphore(1 + r.Int64N(8)), CreatedBy: "compactor version 2.1.0"}
}

// randomDeletes deletes nothing, or some or all rows of a range. At least one row remains.
func randomDeletes(r *rand.Rand, rows int) func(int64) bool {
	deleted, percent := make([]bool, rows), pick(r, 0, 2, 50, 100)
	from := pick(r, 0, r.IntN(rows))
	for i, to := from, pick(r, rows, from+r.IntN(rows-from)); i < to; i++ {
		deleted[i] = r.IntN(100) < percent
	}
	deleted[r.IntN(rows)] = false
	return func(pos int64) bool { return deleted[pos] }
}

// corpusQuarter returns the columns of keySchema followed by a quarter of the corpus's types, each
// in all of its four nestings.
func corpusQuarter(quarter int) *iceberg.Schema {
	fields := keySchema().Fields()
	for i, f := range rewritetest.CorpusSchema().Fields() {
		if i/4%4 == quarter%4 {
			fields = append(fields, f)
		}
	}
	return iceberg.NewSchema(0, fields...)
}

// randomInputs returns the parts of one file per cell, after random deletes, and their rows.
func randomInputs(t *testing.T, r *rand.Rand, sc *iceberg.Schema, rows int, cells ...rewritetest.Cell) (parts []RowGroup, want []leafRow) {
	t.Helper()
	for _, cell := range cells {
		rec, err := rewritetest.CorpusBatch(sc, cell.Nulls, rows, r.Uint64N(100))
		require.NoError(t, err)
		raw, err := rewritetest.WriteCell(cell, rec)
		require.NoError(t, err)
		stored := readLeafRows(t, raw)

		// Some of arrow-go's statistics are inexact. Inputs have either no trusted statistics or ours.
		rg := loadRowGroup(t, sc, raw)
		rg.File.Footer.ColumnOrders = nil
		if r.IntN(3) == 0 {
			raw, _ = concatenate(t, randomOptions(r), rg)
			rg = loadRowGroup(t, sc, raw)
		}

		deleted := randomDeletes(r, rows)
		rg = rg.WithNaNs(referenceNaNs(rg.File.Schema, stored)).WithoutRows(deleted)
		parts, want = slices.AppendSeq(parts, rg.Split(pick[int64](r, 1, 1, 2, 7))), append(want, liveRows(stored, deleted)...)
	}
	return parts, want
}

func checkOutput(t *testing.T, sc *iceberg.Schema, want []leafRow, out []byte, w *testWriter) {
	t.Helper()
	requireRows(t, want, out)
	assertExactStatistics(t, sc, out)
	assertDictionaryPagesFirst(t, sc, out)
	checkIndexes(t, out)
	assert.Equal(t, referenceNaNs(w.builder.schema, want), w.nans())
}

// checkPipeline concatenates and sorts row groups, and compares both results with the given rows.
func checkPipeline(t *testing.T, r *rand.Rand, sc *iceberg.Schema, parts []RowGroup, want []leafRow) {
	t.Helper()
	out, w := concatenate(t, randomOptions(r), parts...)
	checkOutput(t, sc, want, out, w)

	// Spill at random points, so that small inputs exercise the merge.
	s := newTestSorter(t, sc, randomOptions(r), pick[int64](r, 1<<20, 1<<30), parts...)
	spill := pick(r, false, true)
	for i := range parts {
		require.NoError(t, s.Add(t.Context(), parts[i:i+1]))
		if spill && s.buffer.rows() > int64(len(want)/(3+r.IntN(3))) {
			require.NoError(t, s.spillRun(t.Context()))
		}
	}
	out, w = writeSorted(t, s, int64(len(want)/pick(r, 1, 3)))
	checkOutput(t, sc, sortedByKey(want), out, w)
}

func TestPipeline_MatchesArrowOnCorpus(t *testing.T) {
	testenv.Integration(t)
	for seed, cell := range corpusCells() {
		t.Run(fmt.Sprintf("%s-seed%d", cell, seed), func(t *testing.T) {
			t.Parallel()
			r, sc := rand.New(rand.NewPCG(uint64(seed), 0)), corpusQuarter(seed)
			parts, want := randomInputs(t, r, sc, 300, cell, cell, pick(r, rewritetest.Cells()...))
			checkPipeline(t, r, sc, parts, want)
		})
	}
}

// FuzzPipeline varies valid inputs, selections and options. FuzzFile covers corrupt inputs.
func FuzzPipeline(f *testing.F) {
	for seed := range uint8(8) {
		f.Add(uint64(seed), seed*20)
	}
	f.Fuzz(func(t *testing.T, seed uint64, rows uint8) {
		r, sc := rand.New(rand.NewPCG(seed, 0)), corpusQuarter(int(seed%4))
		cells := make([]rewritetest.Cell, 1+r.IntN(3))
		for i := range cells {
			cells[i] = pick(r, rewritetest.Cells()...)
		}
		parts, want := randomInputs(t, r, sc, 1+int(rows), cells...)
		checkPipeline(t, r, sc, parts, want)
	})
}
