package column

import (
	"bytes"
	"encoding/hex"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/parquet"
)

// uniqueStrings returns random values that compression shrinks.
func uniqueStrings(rows int, seed byte) []entry {
	source := rand.NewChaCha8([32]byte{seed})
	entries := make([]entry, rows)
	for i := range entries {
		var value [16]byte
		_, _ = source.Read(value[:])
		entries[i] = entry{def: 1, value: hex.EncodeToString(value[:])}
	}
	return entries
}

// asPyArrow writes the leading rows with a dictionary, whether that pays or not, and the others as PLAIN pages.
// listedFirst are values that the dictionary has before it sees the rows.
func asPyArrow(t *testing.T, v *Vector, indexedRows int, listedFirst []string, o Options) Input {
	t.Helper()
	e := newEncoder(newChunkWriter(v.desc, &Decisions{}, o, o.Buffers.get()))
	for _, value := range listedFirst {
		e.dictionary.lookupOrAdd([]byte(value))
	}
	leading, _ := v.Split(indexedRows)
	require.NoError(t, e.writePages(e.dictionary.index(leading, 1<<30), 0, parquet.RLEDictionary))
	require.NoError(t, e.writePages(v, indexedRows, parquet.Plain))
	out, err := e.finish()
	require.NoError(t, err)
	return asInput(t, v.desc, out, o)
}

// decompressAll returns the content of all pages of a chunk.
func decompressAll(t *testing.T, c *parquet.Chunk, o Options) (content []byte) {
	t.Helper()
	pages := slices.Clone(c.Pages)
	if c.Dictionary != nil {
		pages = append(pages, *c.Dictionary)
	}
	for _, p := range pages {
		_, plain, _, err := p.Decompress(c.Codec, o.Codecs, nil)
		require.NoError(t, err)
		content = append(content, plain...)
	}
	return content
}

func TestBuild_MovesUniqueDictionaries(t *testing.T) {
	const rows, pageRows = 3000, 1000
	type file struct {
		desc        parquet.ColumnDescriptor
		entries     []entry
		indexedRows int
		listedFirst []string
		deleted     []int64
		opts        Options // of the input
	}

	for name, c := range map[string]struct {
		change    func(f *file, output *Options)
		wantMoved int64 // pages of each input
	}{
		"an optional column": {func(*file, *Options) {}, 1},
		"v2 pages":           {func(f *file, _ *Options) { f.opts.V2 = true }, 1},
		"a required column": {func(f *file, _ *Options) {
			f.desc.MaxDef = 0
			for i := range f.entries {
				f.entries[i].def = 0
			}
		}, 1},
		"nulls, and a page of them": {func(f *file, _ *Options) {
			clear(f.entries[pageRows : 2*pageRows])
			f.entries[0], f.entries[rows-1] = entry{}, entry{}
		}, 1},
		"PLAIN pages follow":              {func(f *file, _ *Options) { f.indexedRows = rows - pageRows }, 2},
		"a deleted row in a PLAIN page":   {func(f *file, _ *Options) { f.indexedRows, f.deleted = rows-pageRows, []int64{rows - 1} }, 1},
		"a deleted row in the dictionary": {func(f *file, _ *Options) { f.deleted = []int64{rows - 1} }, 0},
		"a repeated value":                {func(f *file, _ *Options) { f.entries[rows-1] = f.entries[0] }, 0},
		"entries in another order":        {func(f *file, _ *Options) { f.listedFirst = []string{f.entries[1].value} }, 0},
		"too many rows for a page":        {func(_ *file, o *Options) { o.PageRows = rows/maxUniquePageFactor - 1 }, 0},
		"too many bytes for a page":       {func(_ *file, o *Options) { o.PageBytes = 20 << 10 }, 0},
		"too few bytes for a page":        {func(_ *file, o *Options) { o.SmallPageBytes = 1 << 20 }, 0},
		"another codec in the output":     {func(_ *file, o *Options) { o.Codec = parquet.Snappy }, 0},
		"a last entry that no row has": {func(f *file, _ *Options) {
			for _, e := range f.entries {
				f.listedFirst = append(f.listedFirst, e.value)
			}
			f.entries[rows-1] = entry{}
		}, 0},
	} {
		t.Run(name, func(t *testing.T) {
			var o Options
			var desc parquet.ColumnDescriptor
			var inputs []Input
			var want []entry
			var gone []string
			for seed := range byte(2) {
				o = testOptions()
				f := file{desc: optional(parquet.ByteArray), entries: uniqueStrings(rows, seed), indexedRows: rows, opts: o}
				f.opts.PageRows = pageRows
				last := f.entries[rows-1]
				c.change(&f, &o)
				desc = f.desc

				in := asPyArrow(t, vectorOf(f.desc, f.entries), f.indexedRows, f.listedFirst, f.opts)
				in.Rows.Deleted = NewRowSet(rows)
				for _, row := range f.deleted {
					in.Rows.Deleted.Add(row)
					f.entries = slices.Delete(f.entries, int(row), int(row)+1)
				}
				if f.entries[len(f.entries)-1].value != last.value {
					gone = append(gone, last.value)
				}
				inputs = append(inputs, in)
				want = append(want, f.entries...)
			}

			out, err := Build(desc, inputs, &Decisions{}, o)
			require.NoError(t, err)
			assert.Equal(t, 2*c.wantMoved, out.Counts.Moved)
			written := asInput(t, desc, out, o)
			assert.Equal(t, want, entriesOf(decodeInput(t, desc, written, o)))
			for _, value := range gone {
				assert.False(t, bytes.Contains(decompressAll(t, written.Source.Chunk, o), []byte(value)), "a value outlives its row")
			}

			encoded, err := Encode(vectorOf(desc, want), &Decisions{}, o)
			require.NoError(t, err)
			assert.Equal(t, encoded.Statistics, out.Statistics)
			require.NotNil(t, out.Index)
			assert.Len(t, out.Index.NullPages, len(written.Source.Chunk.Pages))
		})
	}
}

func TestBuild_RejectsCorruptUniqueDictionary(t *testing.T) {
	o := testOptions()
	desc := optional(parquet.ByteArray)
	in := asPyArrow(t, vectorOf(desc, uniqueStrings(3000, 1)), 3000, nil, o)
	dictionary := in.Source.Chunk.Dictionary
	_, plain, _, err := dictionary.Decompress(parquet.Zstd, o.Codecs, nil)
	require.NoError(t, err)
	plain[0]++ // the length of the first value
	dictionary.Body, err = o.Codecs.Encode(parquet.Zstd, nil, plain)
	require.NoError(t, err)

	o.DictionaryBytes = 0 // A trial must not be what finds it.
	_, err = Build(desc, []Input{in}, &Decisions{}, o)
	require.ErrorIs(t, err, parquet.ErrCorrupt)
}

func TestBuild_TakesStoredBoundsOfUniqueDictionaries(t *testing.T) {
	const rows, pageRows = 3000, 1000
	desc := optional(parquet.ByteArray)
	o := testOptions()
	inputOptions := o
	inputOptions.PageRows = pageRows
	entries := uniqueStrings(rows, 0)
	entries[1] = entry{}
	summaryOf := func(entries []entry) parquet.Summary {
		out, err := Encode(vectorOf(desc, entries), &Decisions{}, o)
		require.NoError(t, err)
		return parquet.SummaryOf(desc, out.Statistics, out.Values)
	}

	for _, indexedRows := range []int{rows, rows - pageRows} {
		unknown := asPyArrow(t, vectorOf(desc, entries), indexedRows, nil, inputOptions)
		known := unknown
		known.Summary = summaryOf(entries)
		for page := range slices.Chunk(entries, pageRows) {
			known.Pages = append(known.Pages, summaryOf(page))
		}
		require.False(t, withUniquePages([]Input{known}, o)[0].Summary.Unknown)

		want, err := Build(desc, []Input{unknown, unknown}, &Decisions{}, o)
		require.NoError(t, err)
		got, err := Build(desc, []Input{known, known}, &Decisions{}, o)
		require.NoError(t, err)
		assert.Equal(t, want.Statistics, got.Statistics)
		assert.Equal(t, want.Index, got.Index)
	}
}
