package engine

import (
	"os"
	"testing"

	"github.com/stretchr/testify/require"

	"compactor/internal/store/tableio"
)

func TestPermutationFile_KeepsGroupsApart(t *testing.T) {
	dir := t.TempDir()
	file := newPermutationFile(tableio.New(), dir)
	first := file.newPermutation(3)
	require.NoError(t, os.Remove(dir)) // No other file can be created.
	understated, last := file.newPermutation(1), file.newPermutation(3)

	first.record([]int64{2, 0, 1})
	last.record([]int64{0, 2, 1})
	understated.record([]int64{0, 1, 2})
	require.NotNil(t, first.finish())
	require.NotNil(t, last.finish())
	require.Nil(t, understated.finish())

	for p, want := range map[*permutation]int64{first: 1, last: 0} {
		rows, err := p.outputRows([]int64{0})
		require.NoError(t, err)
		require.Equal(t, []int64{want}, rows)
	}
}
