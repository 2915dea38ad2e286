package maintenance

import (
	"context"
	"time"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/commit"
	"compactor/internal/step/repair"
)

// RepairOptions configures [Maintainer.Repair]. The zero value permits no fix that changes query results.
type RepairOptions struct {
	DropMissingFiles       bool // remove missing data files, which loses their rows
	DropMissingDeleteFiles bool // remove missing delete files, which brings deleted rows back
	DropMissingManifests   bool // remove missing manifests, which loses the rows of their files
	DropDuplicateFiles     bool // keep one entry of each file that is listed several times
	IgnoreVersions         bool // give up rows or commits, and accept overwritten files, even if files can be restored
	// MaxMissingRatio is the fraction of missing data files above which the repair stops instead of
	// removing files. Zero means a tenth, or half if at most 10 files are missing.
	MaxMissingRatio float64

	// RollbackTo, if not nil, moves the branch to this ancestor instead of fixing its head.
	RollbackTo *int64
	// ExpireBroken adds a second commit once the branch has no errors. It expires the older snapshots whose
	// manifests are missing or corrupt, which stop Expire and Orphans, and their ancestors. It deletes no files.
	// It also permits replacing a compaction's missing output with its inputs, and then expires the earlier snapshots.
	// If the second commit would be rejected, the first is not made. If it fails, the next Repair makes it regardless of this field.
	ExpireBroken bool
	// StreamMaxAge, HarmlessSummaryKeys and AllowFlinkV3Upsert apply to that commit as in ExpireOptions.
	StreamMaxAge        time.Duration
	HarmlessSummaryKeys []string
	AllowFlinkV3Upsert  bool

	ReadData bool // read all files, to correct record counts and column metrics
	DryRun   bool // only plan, without acquiring the claim or writing
	// Progress, if not nil, is called concurrently with counts of files.
	Progress func(activity string, done, total int)
}

// Repair restores the missing files of all snapshots from the trash and from object versions. It then
// checks the head of main, or of a branch from [OnBranch], and fixes what it can in one commit.
// The check runs without the claim. Under the claim, Repair plans again on the latest snapshot and
// confirms that the missing files are still missing. It deletes none of the table's files.
//
// The error wraps ErrBroken if errors remain, and ErrPartial if files could not be checked. A dry run
// predicts both. The error may also wrap ErrClaimHeld, ErrClaimLost, ErrConflict, ErrAmbiguous,
// ErrIntegrity, ErrSkipped or ErrStopped. The result is valid even with an error. Calling Repair again is safe.
func (m *Maintainer) Repair(ctx context.Context, tbl *table.Table, o RepairOptions) (Result, error) {
	var rep Result
	var err error
	if o.RollbackTo != nil {
		rep, err = repair.RollBack(ctx, m.commitConfig(), tbl, *o.RollbackTo, m.repairOptions(o))
	} else {
		rep, err = repair.Run(ctx, m.commitConfig(), tbl, m.repairOptions(o))
	}
	return explain(tbl, rep, err)
}

// Repoint points a table's catalog entry at target, with one compare-and-swap under the claim. In a REST
// catalog, the table must fail to load, and is dropped without purging and registered again. The
// current metadata file may be missing or corrupt. target must have no successor in storage. Only
// IgnoreVersions, ReadData, DryRun and Progress of o apply. The errors are those of Repair.
func (m *Maintainer) Repoint(ctx context.Context, cat Repointer, target *table.Table, o RepairOptions) (Result, error) {
	rep, err := repair.Repoint(ctx, m.commitConfig(), cat, target, m.repairOptions(o))
	return explain(target, rep, err)
}

// DiscardCommits declares metadata files to be failed commits, and moves them to the trash under the claim. Until
// then, no step commits on top of such a file or deletes what it references, because a writer without a catalog
// could depend on it. names are locations or file names. Only DryRun of o applies.
//
// The error wraps ErrSkipped if another catalog entry uses the table, or if the table has changed since tbl was loaded.
func (m *Maintainer) DiscardCommits(ctx context.Context, tbl *table.Table, names []string, o RepairOptions) (Result, error) {
	rep, err := repair.DiscardCommits(ctx, m.commitConfig(), tbl, names, m.repairOptions(o))
	return explain(tbl, rep, err)
}

// Repointer reads and swaps the metadata location of a catalog entry.
type Repointer = commit.Repointer

func (m *Maintainer) repairOptions(o RepairOptions) repair.Options {
	return repair.Options{
		Drops: repair.Drops{
			DropMissingFiles: o.DropMissingFiles, DropMissingDeleteFiles: o.DropMissingDeleteFiles, DropDuplicateFiles: o.DropDuplicateFiles,
			IgnoreVersions: o.IgnoreVersions, MaxMissingRatio: o.MaxMissingRatio, DropMissingManifests: o.DropMissingManifests, ExpireBroken: o.ExpireBroken,
		},
		ReadData: o.ReadData, Memory: m.Memory, DryRun: o.DryRun, Progress: o.Progress,
		StreamMaxAge: o.StreamMaxAge, HarmlessSummaryKeys: o.HarmlessSummaryKeys, AllowFlinkV3Upsert: o.AllowFlinkV3Upsert,
	}
}
