package trash_test

import (
	"math"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"compactor/internal/store/tableio"
	"compactor/internal/testing/steptest"
	"compactor/internal/trash"
)

func TestRunName_KeepsStartAndGracePeriod(t *testing.T) {
	t.Parallel()
	for _, gracePeriod := range []time.Duration{time.Microsecond, time.Hour, 7*24*time.Hour + time.Nanosecond, math.MaxInt64} {
		fixture := steptest.New(t, steptest.Options{})
		tbl := fixture.CreateWithFiles(1)
		location := tbl.Location()
		path := "file://" + fixture.WriteOrphan(location, "data/a.parquet", 0)
		files, err := tableio.Open(t.Context(), tbl)
		require.NoError(t, err)
		require.Empty(t, trash.At(files, location).Move(t.Context(), []string{path}, nil, gracePeriod))

		var periods []time.Duration
		for file, err := range trash.At(files, location).Files(t.Context()) {
			require.NoError(t, err)
			require.WithinDuration(t, time.Now(), file.TrashedAt, time.Minute)
			periods = append(periods, file.Due.Sub(file.TrashedAt))
		}
		require.Equal(t, []time.Duration{gracePeriod}, periods)
	}
}
