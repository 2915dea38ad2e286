package maintenance

import (
	"context"
	"time"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/gc"
	"compactor/internal/step/orphans"
)

// MinOrphanAge is the lowest OrphanOptions.OlderThan that is accepted without RiskInFlight: 24 hours.
// Younger files may belong to a write that has not been committed yet.
const MinOrphanAge = gc.MinOrphanAge

// OrphanOptions configures [Maintainer.Orphans].
type OrphanOptions struct {
	// OlderThan is the minimum age of an orphan, by the object store's clock.
	OlderThan time.Duration
	// Cutoff, if set, also keeps every file that was modified at or after this time.
	Cutoff time.Time
	// MaxRatio stops the step if a larger fraction of the listed files look like orphans. Zero means no
	// limit if they go to the trash, and otherwise 0.5.
	MaxRatio float64
	// RiskInFlight allows OlderThan to be less than MinOrphanAge.
	RiskInFlight bool
	// StreamMaxAge is how long files are kept that a streaming writer may still commit.
	// Zero means DefaultStreamMaxAge. A negative value disables the protection.
	StreamMaxAge time.Duration

	// Locations are additional directories of the table to list, such as its write.data.path.
	Locations []string
	// AcceptLostRefs names branches and tags that were lost in a race with an expiration and whose
	// files may be deleted.
	AcceptLostRefs []string
	// DroppedTables are the UUIDs of tables that were dropped without purging and whose files may be
	// deleted. Listing a table that another catalog still uses destroys it.
	DroppedTables []string
	// TrashDroppedTables moves to the trash the files of every table that had this location and is no longer in
	// the catalog. By default, they are kept and their size is reported.
	TrashDroppedTables bool
	// EmptyTrash also deletes the files of the trash whose grace period has not ended.
	EmptyTrash bool
	// IncludeOtherFiles also deletes files that Iceberg does not write, such as a stream's checkpoints.
	// By default, they are only counted.
	IncludeOtherFiles bool

	// Scheduled declares that the call is repeated regularly. A table with over 50 snapshots or 10,000 files
	// is then searched only once per third of OlderThan, and at least daily. An empty file in the table's
	// location records the last search.
	Scheduled bool

	Deletes DeleteOptions
	DryRun  bool // Plan only, without acquiring the claim or deleting.
	// MetadataOnly makes a dry run report that a scheduled search of such a table is due, instead of searching.
	// For other tables, it skips the checks that precede a delete.
	MetadataOnly bool
}

// Orphans moves unreferenced files under the table's location to its trash. It commits nothing. tbl may
// have been loaded without the claim. The order of effects is:
//
//  1. Without the claim, collect the referenced files and then list the directories. Stop if a
//     branch or tag was lost in a race with an expiration. Delete the files of the trash whose grace
//     period has ended, and copy the orphans to the trash.
//  2. Acquire the claim and reload the table. Drop newly referenced files from the plan, and check
//     for lost refs again.
//  3. Delete in batches, verifying the claim before each batch. After Maintainer.MaxHold, release the claim
//     and continue at step 2.
//
// A crash can leave orphans but never loses a live file, and the next call continues the work. The
// error wraps ErrSkipped if a safety check failed, and ErrPartial if some deletes failed. Other
// errors may wrap ErrBroken (live files are missing), ErrClaimHeld, ErrClaimLost or ErrStopped.
// The result is valid even on error.
func (m *Maintainer) Orphans(ctx context.Context, tbl *table.Table, o OrphanOptions) (Result, error) {
	rep, err := orphans.Run(ctx, m.commitConfig(), tbl, gc.OrphanOptions{
		DeleteOptions: o.Deletes.within(o.Locations, true), OlderThan: o.OlderThan, Cutoff: o.Cutoff, MaxRatio: o.MaxRatio, RiskInFlight: o.RiskInFlight,
		StreamMaxAge: o.StreamMaxAge, AcceptLostRefs: o.AcceptLostRefs, DroppedTables: o.DroppedTables, IncludeOtherFiles: o.IncludeOtherFiles,
		TrashDroppedTables: o.TrashDroppedTables, EmptyTrash: o.EmptyTrash,
		Memory: m.Memory, Scheduled: o.Scheduled, DryRun: o.DryRun, MetadataOnly: o.MetadataOnly,
	})
	return explain(tbl, rep, err)
}
