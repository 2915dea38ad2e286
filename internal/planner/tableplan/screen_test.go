package tableplan

import (
	"testing"

	"github.com/stretchr/testify/require"

	"compactor/internal/planner"
)

// Whether a large table has work must not depend on the shortcut for idle tables.
func TestBatches_ScreenIdleTable(t *testing.T) {
	e := newThreePartitionTable(t)
	data, _ := e.Files()
	for name, c := range map[string]struct {
		o      planner.Options
		isIdle bool
	}{
		"no small files":         {planner.Options{MinFileSize: 1}, true},
		"enough small files":     {planner.Options{}, false},
		"too many to keep":       {planner.Options{MinInputFiles: 100}, false},
		"oversized files":        {planner.Options{MinFileSize: 1, TargetFileSize: data[0].FileSizeBytes() / 3, MinInputFiles: 100}, false},
		"a sort order":           {planner.Options{MinFileSize: 1, SortBy: "id"}, false},
		"all files are required": {planner.Options{MinFileSize: 1, RewriteAll: true}, false},
	} {
		c.o.BatchFiles = 6
		batches := NewBatches(c.o, t.TempDir())
		p, err := batches.Next(t.Context(), e.Load())
		require.NoError(t, err, name)
		require.Equal(t, c.isIdle, !p.IsBatch(), name)
		require.Equal(t, c.isIdle, !batches.More(), name)
		require.Equal(t, 12, p.Live.Files, name)
		require.NoError(t, batches.Close())
	}
}
