package maintenance

import (
	"context"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/step/repair"
)

// RepairOptions configures [Maintainer.Repair]. The zero value permits no fix that changes query results.
type RepairOptions struct {
	DropMissingFiles       bool // remove missing data files, which loses their rows
	DropMissingDeleteFiles bool // remove missing delete files, which brings deleted rows back
	DropDuplicateFiles     bool // keep one entry of each file that is listed several times
	IgnoreVersions         bool // remove missing files and accept overwritten ones even if they can be restored
	// MaxMissingRatio is the fraction of missing data files above which the repair stops instead of
	// removing files. Zero means a tenth, or half if at most 10 files are missing.
	MaxMissingRatio float64

	ReadData bool // read all files, to correct record counts and column metrics
	DryRun   bool // only plan, without acquiring the claim or writing
	// Progress, if not nil, is called concurrently with counts of files.
	Progress func(activity string, done, total int)
}

// Repair checks the head of main, or of a branch from [OnBranch], and fixes what it can in one commit.
// The check runs without the claim. Under the claim, Repair plans again on the latest snapshot and
// confirms that the missing files are still missing. It deletes none of the table's files.
//
// The error wraps ErrBroken if errors remain, and ErrPartial if files could not be checked. A dry run
// predicts both. The error may also wrap ErrClaimHeld, ErrClaimLost, ErrConflict, ErrAmbiguous,
// ErrIntegrity, ErrSkipped or ErrStopped. The result is valid even with an error. Calling Repair again is safe.
func (m *Maintainer) Repair(ctx context.Context, tbl *table.Table, o RepairOptions) (Result, error) {
	rep, err := repair.Run(ctx, m.commitConfig(), tbl, repair.Options{
		Drops: repair.Drops{
			DropMissingFiles: o.DropMissingFiles, DropMissingDeleteFiles: o.DropMissingDeleteFiles, DropDuplicateFiles: o.DropDuplicateFiles,
			IgnoreVersions: o.IgnoreVersions, MaxMissingRatio: o.MaxMissingRatio,
		},
		ReadData: o.ReadData, Memory: m.Memory, DryRun: o.DryRun, Progress: o.Progress,
	})
	return explain(tbl, rep, err)
}
