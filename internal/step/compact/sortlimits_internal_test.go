package compact

import (
	"slices"
	"testing"
	"time"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"
)

func TestSortLimits_TightestApplies(t *testing.T) {
	for name, c := range map[string]struct {
		opts  Options
		bytes int64
		flag  string
	}{
		"held claim":   {Options{}, 100 << 30, "--max-file-group-size"},
		"commit scope": {Options{ClaimOnlyCommits: true}, 100 << 30, "--max-file-group-size"},
		"small disk":   {Options{Sort: SortLimits{SpillBytes: 70}}, 70, "--temp-dir"},
		"time budget":  {Options{Sort: SortLimits{MaxDuration: time.Minute, BytesPerSecond: 100}}, 3000, "--max-duration"},
		"throttled":    {Options{Parallel: 4, Sort: SortLimits{BytesPerSecond: 100}}, 25 * 12 * 3600, "--bandwidth"},
		"shards":       {Options{Distributed: true, Sort: SortLimits{SpillBytes: 70, IsWorker: true}}, 70, "--temp-dir"},
		"workers":      {Options{Distributed: true, Sort: SortLimits{SpillBytes: 70}}, 8 << 30, "--max-hold 0"},
	} {
		c.opts.Sort.MaxBytes = 100 << 30
		limit := c.opts.sortLimit()
		require.Equal(t, c.bytes, limit.bytes, name)
		require.Contains(t, limit.advice, c.flag, name)
	}
}

func TestHasFrequentDeletes_IgnoresUpserts(t *testing.T) {
	upsert := table.Snapshot{Summary: &table.Summary{Operation: table.OpOverwrite, Properties: iceberg.Properties{"added-equality-deletes": "1"}}}
	require.False(t, hasFrequentDeletes(slices.Repeat([]table.Snapshot{upsert}, frequentDeleteCommits), time.UnixMilli(0)))
}
