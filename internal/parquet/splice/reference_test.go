package splice

import (
	"bytes"
	"reflect"
	"slices"
	"testing"

	"github.com/apache/arrow-go/v18/parquet/file"
	"github.com/apache/iceberg-go"
	"github.com/parquet-go/bitpack/unsafecast"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/parquet"
	"compactor/internal/parquet/schema"
)

// entry is a pair of levels and the PLAIN value, if any.
type entry struct {
	def, rep int
	value    string
}

// leafRow holds the entries of a row, by leaf column.
type leafRow [][]entry

// readLeafRows decodes a file with arrow-go, which is the reference for all tests.
func readLeafRows(t testing.TB, raw []byte) []leafRow {
	t.Helper()
	pf, err := file.NewParquetReader(bytes.NewReader(raw))
	require.NoError(t, err)

	rows := make([]leafRow, pf.NumRows())
	for c := range pf.MetaData().Schema.NumColumns() {
		row := -1
		for g := range pf.NumRowGroups() {
			reader, err := pf.RowGroup(g).Column(c)
			require.NoError(t, err)
			for _, e := range readEntries(t, reader) {
				if e.rep == 0 {
					row++
					rows[row] = append(rows[row], nil)
				}
				rows[row][c] = append(rows[row][c], e)
			}
		}
		require.Equal(t, len(rows)-1, row, "last row of column %d", c)
	}
	return rows
}

func readEntries(t testing.TB, reader file.ColumnChunkReader) []entry {
	t.Helper()
	switch r := reader.(type) {
	case *file.BooleanColumnChunkReader:
		return readTypedEntries(t, r, r.ReadBatch)
	case *file.Int32ColumnChunkReader:
		return readTypedEntries(t, r, r.ReadBatch)
	case *file.Int64ColumnChunkReader:
		return readTypedEntries(t, r, r.ReadBatch)
	case *file.Float32ColumnChunkReader:
		return readTypedEntries(t, r, r.ReadBatch)
	case *file.Float64ColumnChunkReader:
		return readTypedEntries(t, r, r.ReadBatch)
	case *file.ByteArrayColumnChunkReader:
		return readTypedEntries(t, r, r.ReadBatch)
	default:
		return readTypedEntries(t, r, r.(*file.FixedLenByteArrayColumnChunkReader).ReadBatch)
	}
}

func readTypedEntries[T any](t testing.TB, r file.ColumnChunkReader, read func(int64, []T, []int16, []int16) (int64, int, error)) (out []entry) {
	t.Helper()
	const batch = 1024
	for r.HasNext() {
		values, def, rep := make([]T, batch), make([]int16, batch), make([]int16, batch)
		n, _, err := read(batch, values, def, rep)
		require.NoError(t, err)
		require.Positive(t, n)

		for i := range n {
			e := entry{def: int(def[i]), rep: int(rep[i])}
			if def[i] == r.Descriptor().MaxDefinitionLevel() {
				if v := reflect.ValueOf(values[0]); v.Kind() == reflect.Slice {
					e.value = string(v.Bytes())
				} else {
					e.value = string(unsafecast.Slice[byte](values[:1]))
				}
				values = values[1:]
			}
			out = append(out, e)
		}
	}
	require.NoError(t, r.Err())
	return out
}

// requireRows requires a file to have exactly the given levels and value bits.
func requireRows(t testing.TB, want []leafRow, raw []byte) {
	t.Helper()
	got := readLeafRows(t, raw)
	if len(got) != len(want) {
		t.Fatalf("got %d rows, want %d", len(got), len(want))
	}
	for i := range want {
		if !slices.EqualFunc(want[i], got[i], slices.Equal) {
			require.Equal(t, want[i], got[i], "row %d", i)
		}
	}
}

func liveRows(rows []leafRow, deleted func(int64) bool) (live []leafRow) {
	for i, row := range rows {
		if !deleted(int64(i)) {
			live = append(live, row)
		}
	}
	return live
}

// summarizeRows computes the statistics of a column, one value at a time.
func summarizeRows(rows []leafRow, leaf int, desc parquet.ColumnDescriptor) (s parquet.Summary, nans int64) {
	for _, row := range rows {
		for _, e := range row[leaf] {
			switch value := []byte(e.value); {
			case e.def < desc.MaxDef:
				s.Nulls++
			case parquet.CountNaNs(desc, value) > 0:
				nans++
			default:
				s = parquet.MergeSummaries(desc, s, parquet.NewSummary(desc, value, value))
			}
		}
	}
	return s, nans
}

// assertExactStatistics compares the statistics of every chunk and page with its values, which must
// be too short for truncation.
func assertExactStatistics(t testing.TB, sc *iceberg.Schema, raw []byte) {
	t.Helper()
	f, err := OpenBytes(raw, &schema.Resolver{Schema: sc}, nil)
	require.NoError(t, err)

	all := readLeafRows(t, raw)
	for leaf, c := range f.Schema.Columns() {
		_, nansInFile := summarizeRows(all, leaf, c.Descriptor)
		for _, rg := range f.RowGroups() {
			rows, chunk := all[rg.firstRow:][:rg.Rows()], rg.metadata().Columns[leaf]
			want, nans := summarizeRows(rows, leaf, c.Descriptor)
			if nansInFile > 0 {
				want.Min, want.Max = nil, nil
			}
			got := chunk.Meta.Statistics
			require.Equal(t, want, parquet.Summary{Nulls: *got.NullCount, Min: got.Min, Max: got.Max}, "%v", c.Path)

			require.Equal(t, nans > 0, chunk.ColumnIndexLength == 0, "%v: only NaNs prevent a column index", c.Path)
			if nans > 0 {
				continue
			}
			index, err := parquet.ReadColumnIndex(raw[chunk.ColumnIndexOffset:][:chunk.ColumnIndexLength])
			require.NoError(t, err)
			pages, err := parquet.ReadOffsetIndex(raw[chunk.OffsetIndexOffset:][:chunk.OffsetIndexLength])
			require.NoError(t, err)

			for n, page := range slices.Backward(pages) {
				header, size, err := parquet.ReadPageHeader(raw[page.Offset:])
				require.NoError(t, err)
				require.Equal(t, int32(size)+header.Compressed, page.Size)

				indexed := parquet.Summary{Nulls: index.NullCounts[n]}
				if !index.NullPages[n] {
					indexed.Min, indexed.Max = index.Min[n], index.Max[n]
				}
				want, _ = summarizeRows(rows[page.FirstRow:], leaf, c.Descriptor)
				require.Equal(t, want, indexed, "%v, page %d", c.Path, n)
				rows = rows[:page.FirstRow]
			}
			require.Empty(t, rows)
		}
	}
}

// parseChunks returns all column chunks of a file.
func parseChunks(t testing.TB, sc *iceberg.Schema, raw []byte) (chunks []*parquet.Chunk) {
	t.Helper()
	f, err := OpenBytes(raw, &schema.Resolver{Schema: sc}, nil)
	require.NoError(t, err)
	for _, g := range f.Footer.RowGroups {
		for leaf, c := range g.Columns {
			chunk, err := parquet.ParseChunk(raw[c.Meta.Start():][:c.Meta.TotalCompressed], c.Meta, f.Schema.Stored(leaf))
			require.NoError(t, err)
			chunks = append(chunks, chunk)
		}
	}
	return chunks
}

func assertDictionaryPagesFirst(t testing.TB, sc *iceberg.Schema, raw []byte) {
	t.Helper()
	for c, chunk := range parseChunks(t, sc, raw) {
		for n := 1; n < len(chunk.Pages); n++ {
			resumed := chunk.Pages[n].Encoding().IsDictionary() && !chunk.Pages[n-1].Encoding().IsDictionary()
			assert.False(t, resumed, "chunk %d resumes dictionary encoding at page %d", c, n)
		}
	}
}

func referenceNaNs(s *schema.Schema, rows []leafRow) map[int]int64 {
	counts := make(map[int]int64)
	for leaf, c := range s.Columns() {
		if needsNaNCount(c) {
			_, counts[c.ID] = summarizeRows(rows, leaf, c.Descriptor)
		}
	}
	return counts
}
