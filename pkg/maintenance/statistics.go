package maintenance

import (
	"context"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/step/statistics"
)

// StatisticsOptions configures Statistics.
type StatisticsOptions struct {
	Columns string // comma-separated top-level columns; empty means all columns of primitive type
	// NoPartitions disables partition statistics.
	NoPartitions bool
	DryRun       bool // only plan, without acquiring the claim, reading data files or writing
	// Progress, if not nil, receives the number of data files read so far. It must not block.
	Progress func(done, total int)
}

// Statistics computes the number of distinct values per column and the file and record counts per
// partition, and attaches them to the current snapshot. If no rows were removed since an ancestor's
// statistics were computed, it reuses them and reads only newer data files. After a compaction that kept
// all rows, it reads none.
//
// Data files are immutable, so they are read without the claim. Statistics then acquires the claim,
// writes a Puffin file and a partition statistics file, and makes one commit that adds no snapshot. If
// another writer has changed the rows, the statistics are attached to the snapshot that was read. A crash
// before the commit leaves only orphan files.
//
// If the catalog rejects partition statistics, a second round commits the column statistics alone.
// Finally, the table is reloaded to verify that they were stored. A catalog that ignores the replacement
// of existing statistics requires two more rounds.
//
// The error wraps ErrSkipped for an unknown column or an unsupported data file. It may also wrap
// ErrClaimHeld, ErrClaimLost, ErrConflict, ErrAmbiguous or ErrStopped. The result is valid even with an
// error. Calling Statistics again is safe, and does nothing after a success.
func (m *Maintainer) Statistics(ctx context.Context, tbl *table.Table, o StatisticsOptions) (Result, error) {
	rep, err := statistics.Run(ctx, m.commitConfig(), tbl, statistics.Options{
		Columns: o.Columns, NoPartitions: o.NoPartitions, Memory: m.Memory, DryRun: o.DryRun, Progress: o.Progress,
	})
	return explain(tbl, rep, err)
}
