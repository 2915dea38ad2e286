package rowsort

import (
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"
)

func TestSpace_LimitsOpenFilesTogether(t *testing.T) {
	create := NewSpace(100).TempFiles(t.TempDir())
	first, err := create()
	require.NoError(t, err)
	second, err := create()
	require.NoError(t, err)

	_, err = first.Write(make([]byte, 60))
	require.NoError(t, err)
	_, err = second.Write(make([]byte, 41))
	require.ErrorIs(t, err, errSpaceFull)

	require.NoError(t, first.Close())
	_, err = second.Write(make([]byte, 100))
	require.NoError(t, err)
	require.NoError(t, second.Close())
}

func TestSpace_LargeSortRunsAlone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		space := NewSpace(100)
		release, err := space.Reserve(t.Context(), 1)
		require.NoError(t, err)

		started := make(chan error, 1)
		go func() {
			_, err := space.Reserve(t.Context(), 1000)
			started <- err
		}()
		synctest.Wait()
		require.Empty(t, started)

		release()
		require.NoError(t, <-started)
	})
}
