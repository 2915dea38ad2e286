package deletefile

import (
	"encoding/binary"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/apache/iceberg-go"
	iceio "github.com/apache/iceberg-go/io"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/parquet"
	"compactor/internal/parquet/column"
	"compactor/internal/parquet/splice"
)

func TestReaders_ReturnEncodedPositions(t *testing.T) {
	want := Positions{"a": {0, 5}, "b": make([]int64, positionsPerRowGroup+1)}
	for i := range want["b"] {
		want["b"][i] = int64(3 * i)
	}
	file, err := EncodePositions(t.Context(), want, []string{"a", "b"}, writerOptions())
	require.NoError(t, err)
	require.EqualValues(t, positionsPerRowGroup+3, file.metrics.Rows)
	raw := file.Content

	path, truncated := filepath.Join(t.TempDir(), "deletes.parquet"), filepath.Join(t.TempDir(), "truncated.parquet")
	require.NoError(t, os.WriteFile(path, raw, 0o600))
	require.NoError(t, os.WriteFile(truncated, raw[:len(raw)/2], 0o600))

	for name, read := range map[string]Reader{"ReadPositions": ReadPositions, "ScanPositions": ScanPositions} {
		got := make(Positions)
		visit := func(path string, pos int64) { got[strings.Clone(path)] = append(got[path], pos) }
		require.NoError(t, read(t.Context(), iceio.LocalFS{}, path, visit), name)
		require.Equal(t, want, got, name)

		require.Error(t, read(t.Context(), iceio.LocalFS{}, truncated, visit), name)
		require.ErrorIs(t, read(t.Context(), iceio.LocalFS{}, path+".missing", visit), fs.ErrNotExist, name)
	}
}

func TestBitmap_IgnoresDuplicatesAndMissingRows(t *testing.T) {
	a, b := NewBitmap(65), NewBitmap(65)
	for _, pos := range []int64{64, -1, 0, 65, 64} {
		a.Add(pos)
	}
	b.Add(0)
	b.Add(63)

	union := a.With(b.Positions())
	assert.Equal(t, []int64{0, 63, 64}, union.Positions())
	assert.EqualValues(t, 3, union.Count)
	assert.Equal(t, []int64{0, 64}, a.Positions(), "Union changes neither input")
	assert.False(t, a.Equal(union))
	assert.True(t, union.Equal(b.With(a.Positions())))
}

func writerOptions() splice.Options {
	return splice.Options{Column: column.Options{Codecs: codecs, PageRows: 20_000, PageBytes: 1 << 20, DictionaryBytes: 1 << 20}}
}

func TestPositionFile_NamesASingleDataFileByItsBounds(t *testing.T) {
	first, second := strings.Repeat("long/", 100)+"a", strings.Repeat("long/", 100)+"b"
	describe := func(paths ...string) iceberg.DataFile {
		file, err := EncodePositions(t.Context(), Positions{first: {3, 4, 256}, second: {1}}, paths, writerOptions())
		require.NoError(t, err)
		df, err := file.Describe("deletes.parquet", *iceberg.UnpartitionedSpec, nil)
		require.NoError(t, err)
		require.EqualValues(t, len(file.Content), df.FileSizeBytes())
		require.Nil(t, df.ReferencedDataFile())
		return df
	}

	single := describe(first)
	assert.Equal(t, first, Target(single))
	assert.Equal(t, []byte{3, 0, 0, 0, 0, 0, 0, 0}, single.LowerBoundValues()[PosFieldID])
	assert.Equal(t, []byte{0, 1, 0, 0, 0, 0, 0, 0}, single.UpperBoundValues()[PosFieldID])

	shared := describe(first, second)
	assert.Empty(t, Target(shared))
	assert.Equal(t, map[int][]byte{FilePathFieldID: []byte(first)}, shared.LowerBoundValues())
	assert.Equal(t, map[int][]byte{FilePathFieldID: []byte(second)}, shared.UpperBoundValues())
}

func TestReadTargets_LimitsPaths(t *testing.T) {
	read := func(n, length int) ([]string, error) {
		positions := Positions{}
		for i := range n {
			positions[fmt.Sprintf("%03d%s", i, strings.Repeat("a", length))] = []int64{0}
		}
		file, err := EncodePositions(t.Context(), positions, slices.Sorted(maps.Keys(positions)), writerOptions())
		require.NoError(t, err)
		return ReadTargets(t.Context(), storageWith(t, file.Content), fuzzPath)
	}

	paths, err := read(2, 1)
	require.NoError(t, err)
	require.Equal(t, []string{"000a", "001a"}, paths)

	_, err = read(130, 512<<10)
	require.ErrorContains(t, err, `"position delete paths"`)
}

func TestReaders_LimitRows(t *testing.T) {
	file, err := EncodePositions(t.Context(), Positions{"a": {0}}, []string{"a"}, writerOptions())
	require.NoError(t, err)
	raw := file.Content
	end := len(raw) - 8
	start := end - int(binary.LittleEndian.Uint32(raw[end:]))
	footer, err := parquet.ReadFooter(raw[start:end])
	require.NoError(t, err)

	const rows = 1 << 30
	footer.NumRows, footer.RowGroups[0].NumRows = rows, rows
	for _, chunk := range footer.RowGroups[0].Columns {
		chunk.Meta.NumValues = rows
	}
	raw = footer.Append(raw[:start:start])
	raw = append(binary.LittleEndian.AppendUint32(raw, uint32(len(raw)-start)), "PAR1"...)

	for name, read := range map[string]Reader{"ReadPositions": ReadPositions, "ScanPositions": ScanPositions} {
		require.ErrorContains(t, read(t.Context(), storageWith(t, raw), fuzzPath, func(string, int64) {}), `"position deletes"`, name)
	}
}
