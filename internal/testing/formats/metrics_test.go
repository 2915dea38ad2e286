package formats_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"compactor/internal/report/metrics"
	"compactor/internal/result"
)

// Each metrics.prom has the metrics of its release that are new and outlast a command.
// Commands that fail before they reach a table must keep them all.
func TestMetrics_KeepTheirState(t *testing.T) {
	t.Parallel()
	stored := readFixture(t, "0.6.0/metrics.prom", nil) + readFixture(t, "0.9.0/metrics.prom", nil)
	target := metrics.Target{Textfile: filepath.Join(t.TempDir(), "compactor.prom")}
	require.NoError(t, os.WriteFile(target.Textfile, []byte(stored), 0o600))
	publish := func(gone metrics.Gone) string {
		now := time.Now()
		require.NoError(t, metrics.Publish(t.Context(), target, result.Run{StartedAt: now, FinishedAt: now, ExitCode: 1}, gone))
		require.NoError(t, metrics.PublishCheck(t.Context(), target, metrics.CheckRun{Started: now, Finished: now, ExitCode: 1, Gone: gone}))
		published, err := os.ReadFile(target.Textfile)
		require.NoError(t, err)
		return string(published)
	}

	published := publish(nil)
	for line := range strings.Lines(stored) {
		if !strings.HasPrefix(line, "# HELP") {
			require.Contains(t, published, line)
		}
	}

	// The series are still managed, and not merely copied: they end with their table.
	require.NotContains(t, publish(func(string) bool { return true }), `table="ns.`)
}
