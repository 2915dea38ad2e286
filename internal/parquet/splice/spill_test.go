package splice

import (
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/parquet/rowsort"
)

// faultyFile fails one call of a real spill file, or flips a bit in each read.
type faultyFile struct {
	rowsort.File

	calls, failAt int
	flip          bool
}

func (f *faultyFile) fails() bool {
	f.calls++
	return f.calls == f.failAt
}

func (f *faultyFile) Write(p []byte) (int, error) {
	if f.fails() {
		return 0, assert.AnError
	}
	return f.File.Write(p)
}

func (f *faultyFile) ReadAt(p []byte, offset int64) (int, error) {
	if f.fails() {
		return 0, assert.AnError
	}
	n, err := f.File.ReadAt(p, offset)
	if f.flip {
		p[0] ^= 1
	}
	return n, err
}

func sortWithFaults(t *testing.T, rg RowGroup, f *faultyFile) error {
	t.Helper()
	s := newTestSorter(t, keySchema(), Options{Column: columnOptions()}, 64<<10, rg)
	create := s.sort.CreateSpillFile
	s.sort.CreateSpillFile = func() (_ rowsort.File, err error) {
		if f.fails() {
			return nil, assert.AnError
		}
		f.File, err = create()
		return f, err
	}

	if err := s.Add(t.Context(), []RowGroup{rg}); err != nil {
		return err
	}
	return s.Sort(t.Context(), allReady, discardBatch)
}

func TestSpill_ReportsEveryFailedCall(t *testing.T) {
	rg, healthy := descendingRows(t, 1000), &faultyFile{}
	require.NoError(t, sortWithFaults(t, rg, healthy))
	require.Greater(t, healthy.calls, 10)

	for call := 1; call <= healthy.calls; call++ {
		err := sortWithFaults(t, rg, &faultyFile{failAt: call})
		require.ErrorIs(t, err, ErrSpill, "call %d", call)
		require.ErrorIs(t, err, assert.AnError, "call %d", call)
	}
}

func TestSpill_DetectsCorruption(t *testing.T) {
	err := sortWithFaults(t, descendingRows(t, 1000), &faultyFile{flip: true})
	require.ErrorIs(t, err, ErrSpill)
	require.ErrorContains(t, err, "checksum mismatch")
}
