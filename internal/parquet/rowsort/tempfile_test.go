package rowsort

import (
	"io/fs"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestTempFiles_AreUnlinked(t *testing.T) {
	dir := t.TempDir()
	f, err := TempFiles(dir)()
	require.NoError(t, err)
	defer func() { require.NoError(t, f.Close()) }()

	entries, err := os.ReadDir(dir)
	require.NoError(t, err)
	require.Empty(t, entries)
}

func TestTempFiles_MissingDirectory(t *testing.T) {
	_, err := TempFiles(filepath.Join(t.TempDir(), "missing"))()
	require.ErrorIs(t, err, fs.ErrNotExist)
}
