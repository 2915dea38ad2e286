package store_test

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/store"
)

func TestScope_ComparesWholeSegments(t *testing.T) {
	files := newStore(t, store.Options{}).FS(t.Context(), nil).WithScope("s3://lake/db/t/", "gs://own", "")
	for _, inside := range []string{"s3://lake/db/t", "s3a://lake/db/t/data/a", "s3://lake/db/t//a..b", "gs://own/a"} {
		assert.NoError(t, files.CheckScope(inside))
	}
	for _, outside := range []string{
		"", "/db/t/a", "s3://lake/db", "s3://lake/db/t2/a", "s3://lake2/db/t/a", "gs://lake/db/t/a", "s3://lake/db/%74/a",
		"s3://lake/db/t/../u/a", "s3://lake/db/t/..", `s3://lake/db/t/..\u\a`, "s3://lake/db/t/./a",
	} {
		assert.ErrorIs(t, files.CheckScope(outside), store.ErrOutOfScope, outside)
	}
	assert.ErrorIs(t, files.WithScope().CheckScope("gs://own/a"), store.ErrOutOfScope)
}

func TestScope_ConfinesDeletesAndCopies(t *testing.T) {
	own, other := t.TempDir(), t.TempDir()
	require.NoError(t, os.Symlink(other, own+"/link"))
	files := newStore(t, store.Options{}).FS(t.Context(), nil).WithScope(own)
	require.NoError(t, files.WriteFile(own+"/a", nil))
	require.NoError(t, files.WriteFile(other+"/a", nil))

	for _, dir := range []string{other, own + "/link", own + "/link/./../" + filepath.Base(other)} {
		require.ErrorIs(t, files.Remove(dir+"/a"), store.ErrOutOfScope)
		require.ErrorIs(t, files.Copy(store.Copy{From: dir + "/a", To: own + "/b"}), store.ErrOutOfScope)
		require.ErrorIs(t, files.Copy(store.Copy{From: own + "/a", To: dir + "/b"}), store.ErrOutOfScope)
		_, err := files.AbortUploads(dir+"/data", 0, false)
		require.ErrorIs(t, err, store.ErrOutOfScope)
	}

	deleted, err := files.DeleteFiles(t.Context(), []string{own + "/a", other + "/a"})
	require.ErrorIs(t, err, store.ErrOutOfScope)
	require.Equal(t, []string{own + "/a"}, deleted)
	require.FileExists(t, other+"/a")
	require.NoError(t, files.WithScope(own, own+"/link").Remove(own+"/link/a"))
}

func TestScope_ResolvesRelativePaths(t *testing.T) {
	t.Chdir(t.TempDir())
	require.NoError(t, os.Mkdir("own", 0o700))
	require.NoError(t, os.Symlink(t.TempDir(), "own/link"))
	files := newStore(t, store.Options{}).FS(t.Context(), nil).WithScope("own")

	require.NoError(t, files.CheckScope("file:own/data/a"))
	for _, outside := range []string{"own/link/a", "own/link/../a", "/own/a"} {
		assert.ErrorIs(t, files.CheckScope(outside), store.ErrOutOfScope, outside)
	}
}
