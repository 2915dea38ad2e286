package column

import (
	"fmt"
	"math"
	"runtime"
	"slices"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/parquet"
)

// longLists returns rows with a total of more than three batches of entries. They include null lists, null elements,
// and a whole batch of nulls. A column that is not repeated gets a row for each entry.
func longLists(desc parquet.ColumnDescriptor) (v *Vector, rows int64) {
	v = NewVector(desc)
	for ; v.Len() < 3*batchEntries+5000; rows++ {
		length := 1 + int(rows*37%1500)*desc.MaxRep
		if rows%11 == 3 {
			v.AddNull(0, 0)
			continue
		}
		for i := range length {
			n := v.Len()
			switch value := []byte(plainLong(n % 251)); {
			case n%97 == 0, n > batchEntries-2000 && n < 2*batchEntries+4000:
				v.AddNull(min(i, 1), desc.MaxDef-1)
			case desc.Type == parquet.Boolean:
				v.AddValue(min(i, 1), []byte{value[0] & 1})
			case desc.Type == parquet.ByteArray:
				v.AddValue(min(i, 1), value[:n%5])
			default:
				v.AddValue(min(i, 1), value)
			}
		}
	}
	return v, rows
}

// withLongPages returns the rows of v in two pages, the first of which has three batches. As in DuckDB's files, it ends
// within a row.
func withLongPages(t *testing.T, v *Vector, encoding parquet.Encoding, o Options) Input {
	t.Helper()
	e := newEncoder(newChunkWriter(v.desc, &Decisions{}, o, o.Buffers.get()))
	if encoding.IsDictionary() {
		v = e.dictionary.index(v, math.MaxInt)
	}
	const end = 3*batchEntries + 1
	require.NoError(t, e.chunk.writePage(e.encodePage(v, 0, end, encoding)))
	require.NoError(t, e.chunk.writePage(e.encodePage(v, end, v.Len(), encoding)))
	out, err := e.finish()
	require.NoError(t, err)
	return asInput(t, v.desc, out, o)
}

func requireSameEntries(t *testing.T, want, got *Vector) {
	t.Helper()
	require.Equal(t, want.Len(), got.Len())
	for i := range want.Len() {
		if a, b := want.Entry(i), got.Entry(i); a.Rep != b.Rep || a.Def != b.Def || !slices.Equal(a.Value, b.Value) {
			require.Equal(t, a, b, "entry %d", i)
		}
	}
}

func TestDecoder_DividesLongPages(t *testing.T) {
	o := testOptions()
	o.Codec = parquet.Uncompressed
	for _, c := range []struct {
		typ      parquet.Type
		maxRep   int
		encoding parquet.Encoding
	}{
		{parquet.Double, 1, parquet.Plain}, {parquet.Double, 1, parquet.RLEDictionary}, {parquet.Double, 1, parquet.ByteStreamSplit},
		{parquet.ByteArray, 1, parquet.Plain}, {parquet.Boolean, 1, parquet.Plain}, {parquet.Int64, 0, parquet.DeltaBinaryPacked},
	} {
		t.Run(fmt.Sprint(c), func(t *testing.T) {
			desc := parquet.ColumnDescriptor{Type: c.typ, MaxDef: 2, MaxRep: c.maxRep}
			v, rows := longLists(desc)
			in := withLongPages(t, v, c.encoding, o)

			largest := 0
			require.NoError(t, new(decoder).decodeAll(desc, in, o, func(page *Vector) error {
				largest = max(largest, page.Len())
				return nil
			}))
			assert.Less(t, largest, batchEntries+1500)

			// The selections skip no batch, the first two, and the last.
			for _, s := range []Selection{{To: rows}, {From: rows * 3 / 4, To: rows}, {From: 1, To: rows / 2}} {
				s.Deleted = NewRowSet(rows)
				var kept []uint32
				for row := s.From; row < s.To; row++ {
					if row%13 == 0 {
						s.Deleted.Add(row)
					} else {
						kept = append(kept, uint32(row))
					}
				}
				var want Vector
				v.Take(&want, kept)

				in.Rows = s
				requireSameEntries(t, &want, decodeInput(t, desc, in, o))
			}
		})
	}
}

func TestBuild_SummarizesEveryBatchOfMovedPage(t *testing.T) {
	o := testOptions()
	o.Codec, o.DictionaryBytes = parquet.Uncompressed, 0
	const rows = 3*batchEntries + 50_000
	v := longs(rows, func(row int) int { return row - 7 })

	out, err := Build(v.desc, []Input{withLongPages(t, v, parquet.Plain, o)}, &Decisions{}, o)
	require.NoError(t, err)

	require.EqualValues(t, 2, out.Counts.Moved)
	assert.Equal(t, []int64{7, 0}, out.Index.NullCounts)
	assert.Equal(t, plainLong(0), string(out.Index.Min[0]))
	assert.Equal(t, plainLong(3*batchEntries-7), string(out.Index.Max[0]))
}

func TestDecoder_RejectsHugeClaimsWithoutAllocating(t *testing.T) {
	const entries = math.MaxInt32
	desc := parquet.ColumnDescriptor{Type: parquet.Int64, MaxDef: 1, MaxRep: 1}
	run := func(level uint32, n int) []byte { return parquet.AppendRLERun(nil, level, 1, n) }
	oneRow := func(n int) []byte { return append(run(0, 1), run(1, n-1)...) }

	for want, c := range map[string]struct {
		encoding parquet.Encoding
		entries  int
		rows     int
		rep, def []byte
	}{
		"invalid RLE run header":       {parquet.Plain, entries, 5, run(0, 5), run(0, 5)},
		"more rows than the row group": {parquet.Plain, entries, 5, run(0, entries), run(0, entries)},
		"found 0":                      {parquet.Plain, entries, entries, run(0, entries), run(1, entries)},
		"Parquet row values":           {parquet.Plain, entries, 1, oneRow(entries), run(0, entries)},
		"a page of 311611392 bytes":    {parquet.Plain, 10_000_000, 1, oneRow(10_000_000), run(0, 10_000_000)},
		"a page of 34359738372 bytes":  {parquet.DeltaBinaryPacked, entries, entries, run(0, entries), run(1, entries)},
	} {
		o := testOptions()
		w := newChunkWriter(desc, &Decisions{}, o, o.Buffers.get())
		require.NoError(t, w.writePage(encodedPage{parts: parquet.PageParts{Rep: c.rep, Def: c.def}, encoding: c.encoding, values: c.entries, rows: c.rows}))

		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		meta := &parquet.ColumnMetaData{Codec: o.Codec, NumValues: int64(c.entries)}
		source, err := NewSource(slices.Concat(w.out.Pieces...), meta, desc, int64(c.rows), o)
		if err == nil {
			_, err = Build(desc, []Input{{Source: source, Rows: Selection{To: int64(c.rows)}}}, &Decisions{}, o)
		}
		runtime.ReadMemStats(&after)

		require.ErrorContains(t, err, want)
		assert.Less(t, after.TotalAlloc-before.TotalAlloc, uint64(16<<20), want)
	}
}
