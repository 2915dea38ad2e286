package column

import (
	"math"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"compactor/internal/parquet"
)

// The column is a list of structs with a list. Its v1 pages end after a fixed number of slots.
func TestDecoder_RowsSpanningPages(t *testing.T) {
	stored := parquet.ColumnDescriptor{Type: parquet.ByteArray, MaxDef: 4, MaxRep: 2}
	rows := [][]entry{{{4, 0, "a"}, {4, 2, "b"}, {3, 2, ""}, {4, 1, "c"}, {4, 2, "d"}}, {{}}, {{2, 0, ""}, {4, 1, "e"}, {4, 2, "f"}}, {{4, 0, "g"}, {4, 2, "h"}}}
	o := testOptions()
	o.Codec, o.SmallPageBytes = parquet.Uncompressed, 0

	for name, c := range map[string]struct {
		desc      parquet.ColumnDescriptor
		transform *Transform
		want      [][]entry
	}{
		"stored column": {stored, nil, rows},
		"missing field in the list": {
			parquet.ColumnDescriptor{Type: parquet.Int32, MaxDef: 3, MaxRep: 1}, &Transform{Ancestor: &parquet.Levels{Def: 2, Rep: 1}},
			[][]entry{{{2, 0, ""}, {2, 1, ""}}, {{}}, {{2, 0, ""}, {2, 1, ""}}, {{2, 0, ""}}},
		},
		"default next to the list": {
			parquet.ColumnDescriptor{Type: parquet.ByteArray, MaxDef: 2}, &Transform{Ancestor: &parquet.Levels{Def: 1}, Fill: &Fill{InputDef: 1, Value: []byte("x")}},
			[][]entry{{{2, 0, "x"}}, {{}}, {{2, 0, "x"}}, {{2, 0, "x"}}},
		},
	} {
		for _, slots := range []int{1, 2, 3, 4, 5, 7} {
			in := cutIntoPages(t, vectorOf(stored, slices.Concat(rows...)), slots, o)
			require.True(t, in.Source.splitsRows())

			for deleted := range uint64(1<<len(rows) - 1) {
				in.Transform, in.Rows.Deleted = c.transform, RowSet{deleted}
				var want []entry
				for i, row := range c.want {
					if deleted>>i&1 == 0 {
						want = append(want, row...)
					}
				}

				for cut := range int64(len(rows)) {
					head, tail := in, in
					head.Rows.To, tail.Rows.From = cut, cut
					out, err := Build(c.desc, []Input{head, tail}, &Decisions{}, o)
					require.NoError(t, err)
					got := asInput(t, c.desc, out, o)
					require.False(t, got.Source.splitsRows())
					require.Equal(t, want, entriesOf(decodeInput(t, c.desc, got, o)), "%s: %d slots, deleted %b, cut %d", name, slots, deleted, cut)
				}
			}
		}
	}
}

func cutIntoPages(t *testing.T, v *Vector, slots int, o Options) Input {
	t.Helper()
	e := newEncoder(newChunkWriter(v.desc, &Decisions{}, o, o.Buffers.get()))
	for from := 0; from < len(v.slots); from += slots {
		require.NoError(t, e.chunk.writePage(e.encodePage(v, from, min(from+slots, len(v.slots)), parquet.Plain)))
	}
	out, err := e.finish()
	require.NoError(t, err)
	return asInput(t, v.desc, out, o)
}

func TestDecoder_ValidatesPages(t *testing.T) {
	desc, o := parquet.ColumnDescriptor{Type: parquet.Int64, MaxDef: 2, MaxRep: 1}, testOptions()
	run := func(level byte) []byte { return []byte{2 << 1, level} } // two equal levels
	for _, c := range []struct {
		encoding         parquet.Encoding
		rep, def, values []byte
		want             string
	}{
		{parquet.DeltaBinaryPacked, run(0), run(0), nil, ""}, // Nulls need no stream header.
		{parquet.DeltaBinaryPacked, run(0), run(2), nil, "corrupt"},
		{parquet.Plain, run(0), run(3), nil, "level 3 exceeds"},
		{parquet.Plain, run(0), nil, nil, "definition levels"},
		{parquet.Plain, run(1), run(1), nil, "middle of a row"},
		{parquet.Plain, []byte{2, 0, 2, 1}, run(1), nil, "row count is 1"},
		{parquet.Plain, run(0), run(2), make([]byte, 15), "found 15"},
		{parquet.ByteStreamSplit, run(0), run(2), make([]byte, 24), "found 24"},
		{parquet.RLEDictionary, run(0), run(2), nil, "has no data"},
		{parquet.RLEDictionary, run(0), run(2), append([]byte{1}, run(1)...), "index 1 out of range"},
	} {
		w := newChunkWriter(desc, &Decisions{}, o, o.Buffers.get())
		require.NoError(t, w.writePage(encodedPage{parts: parquet.PageParts{Rep: c.rep, Def: c.def, Values: c.values}, encoding: c.encoding, values: 2, rows: 2}))
		require.NoError(t, w.writeDictionary(&pool{data: make([]byte, 8), width: 8}))

		err := NewVector(desc).Append(asInput(t, desc, w.out, o), o, math.MaxInt64)
		if c.want == "" {
			require.NoError(t, err)
			continue
		}
		require.ErrorIs(t, err, parquet.ErrCorrupt, c.want)
		require.ErrorContains(t, err, c.want)
	}
}
