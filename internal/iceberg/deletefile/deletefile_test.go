package deletefile

import (
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	iceio "github.com/apache/iceberg-go/io"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/parquet/column"
	"compactor/internal/parquet/splice"
)

func TestReaders_ReturnEncodedPositions(t *testing.T) {
	want := Positions{"a": {0, 5}, "b": make([]int64, positionsPerRowGroup+1)}
	for i := range want["b"] {
		want["b"][i] = int64(3 * i)
	}
	raw, count, err := EncodePositions(t.Context(), want, []string{"a", "b"}, writerOptions())
	require.NoError(t, err)
	require.EqualValues(t, positionsPerRowGroup+3, count)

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
