package tableio

import (
	"context"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"

	iceio "github.com/apache/iceberg-go/io"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

const fileBytes = 3

// numberFile is a file whose name and content are a three-digit number.
type numberFile string

func (f numberFile) FilePath() string   { return "s3://bucket/" + string(f) }
func (numberFile) FileSizeBytes() int64 { return fileBytes }

// fixture is a cache with room for 40 of its 100 files, which makes a window of 10 files.
type fixture struct {
	iceio.LocalFS
	dir   string
	files []File
	cache *Cache
	opens atomic.Int64
}

func newFixture(t *testing.T) *fixture {
	t.Helper()
	f := &fixture{dir: t.TempDir()}
	for i := range 100 {
		name := strconv.Itoa(100 + i)
		require.NoError(t, os.WriteFile(filepath.Join(f.dir, name), []byte(name), 0o600))
		f.files = append(f.files, numberFile(name))
	}

	open := func(context.Context) (iceio.IO, error) { return f, nil }
	f.cache = NewCache(t.Context(), open, [][]File{f.files}, CacheOptions{Bytes: 40 * fileBytes, Readers: 1})
	t.Cleanup(f.cache.Stop)
	return f
}

func (f *fixture) Open(name string) (iceio.File, error) {
	f.opens.Add(1)
	return f.LocalFS.Open(strings.Replace(name, "s3://bucket", f.dir, 1))
}

// read returns the content of file i once the downloads that it caused have finished.
func (f *fixture) read(t *testing.T, i int) string {
	t.Helper()
	in, err := f.cache.Open(t.Context(), f.files[i].FilePath(), f.Open)
	require.NoError(t, err)
	data, err := io.ReadAll(in)
	require.NoError(t, err)
	require.NoError(t, in.Close())
	f.cache.downloads.Wait()
	return string(data)
}

func TestCache_ReadsAheadInEveryPassWithinItsLimit(t *testing.T) {
	f := newFixture(t)
	for pass := range 2 {
		for i := range f.files {
			require.Equal(t, strconv.Itoa(100+i), f.read(t, i))
			require.EqualValues(t, 100*pass+min(100, i+10), f.opens.Load())
			require.LessOrEqual(t, f.cache.used, f.cache.capacity)
		}
	}
}

func TestCache_EvictsSkippedFiles(t *testing.T) {
	f := newFixture(t)
	for i := 10; i < 100; i += 10 {
		f.read(t, i)
	}

	f.opens.Store(0)
	f.read(t, 0)
	assert.EqualValues(t, 10, f.opens.Load())
}

func TestCache_BypassesFileOfWrongSize(t *testing.T) {
	f := newFixture(t)
	require.NoError(t, os.WriteFile(filepath.Join(f.dir, "100"), []byte("longer"), 0o600))
	assert.Equal(t, "longer", f.read(t, 0))
}

func TestCache_ReportsErrorOnlyToItsReader(t *testing.T) {
	f := newFixture(t)
	path := filepath.Join(f.dir, "101")
	require.NoError(t, os.Remove(path))
	assert.Equal(t, "100", f.read(t, 0))

	_, err := f.cache.Open(t.Context(), f.files[1].FilePath(), f.Open)
	require.ErrorIs(t, err, fs.ErrNotExist)

	require.NoError(t, os.WriteFile(path, []byte("101"), 0o600))
	assert.Equal(t, "101", f.read(t, 1))
}
