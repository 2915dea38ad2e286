package ownership

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"compactor/internal/store"
)

func TestWithoutOwnFiles_FindsLinkAmongManyFiles(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	files := store.NewFS(t.Context(), nil, store.NewKnownObjects()).WithScope(dir)
	var paths []string
	for i := range 2 * manyFiles {
		paths = append(paths, filepath.Join(dir, fmt.Sprint(i)))
		require.NoError(t, os.WriteFile(paths[i], nil, 0o600))
	}
	require.Empty(t, withoutOwnFiles(files, paths))

	link := filepath.Join(dir, "link")
	require.NoError(t, os.Symlink(t.TempDir(), link))
	require.Equal(t, []string{link}, withoutOwnFiles(files, append(paths, link)))
}
