package maintenance

import (
	"cmp"
	"context"
	"time"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/gc"
	"compactor/internal/step/expire"
	"compactor/internal/streams"
)

// DefaultStreamMaxAge is how long a streaming writer may stay stopped and still be restored: 30 days.
const DefaultStreamMaxAge = streams.DefaultMaxAge

// bytesPerCleanupCandidate is the memory budgeted for each file that an expiration may delete. It is twice
// the typical need, so that the cleanup stays well below the memory limit.
const bytesPerCleanupCandidate = 192

// ExpireOptions configures [Maintainer.Expire]. The retention settings of a branch or tag take
// precedence over these options.
type ExpireOptions struct {
	OlderThan   time.Duration // Older snapshots expire, unless they were current during this period.
	RetainLast  int           // Snapshots to retain per branch regardless of age; at least 1.
	SnapshotIDs []int64       // If set, exactly these snapshots expire, regardless of age.
	// Scheduled declares that the call is repeated regularly. A table with over 50 snapshots is then left
	// alone until a sixth of them can expire, or until one has waited for a day.
	Scheduled bool
	// Cutoff, if set, replaces OlderThan with a fixed time that does not move while the step waits.
	Cutoff time.Time
	// StreamMaxAge is how long after a streaming writer's last commit the snapshots needed to restore
	// it are retained. Zero means DefaultStreamMaxAge. A negative value disables the protection.
	StreamMaxAge time.Duration
	// HarmlessSummaryKeys are snapshot summary keys, such as "ticket", in which no writer records its progress.
	// Any other unknown key counts as a streaming writer. Keys of Flink, Kafka Connect and Spark streaming have no effect.
	HarmlessSummaryKeys []string
	// AllowFlinkV3Upsert expires snapshots of a format v3 table that Flink upserts into. With
	// Iceberg 1.11 and 1.12, the job can no longer commit afterward.
	AllowFlinkV3Upsert bool
	// KeepFiles removes snapshots from the metadata without deleting their files.
	KeepFiles bool
	// UseTrash moves the files to the table's trash for Deletes.GracePeriod, instead of deleting them at once.
	// If the trash cannot be listed, they stay in place for that period, and a later call deletes them.
	UseTrash bool
	// SkipPurge leaves the due files of the trash to a call of Orphans that follows.
	SkipPurge bool

	// Locations are additional directories, outside the table's own, in which files of expired
	// snapshots may be deleted.
	Locations []string
	// CleanExpiredMetadata also removes unused schemas and partition specs.
	CleanExpiredMetadata bool

	Deletes DeleteOptions
	DryRun  bool // Plan only, without acquiring the claim or writing.
	// MetadataOnly makes a dry run report whether there is work, without finding out which files are dead.
	MetadataOnly bool
}

// Expire removes old snapshots and refs from a table's metadata in one commit under the table's
// claim. After releasing the claim, it deletes the files that only those snapshots referenced. tbl
// may have been loaded without the claim; the committed plan is made from a fresh load.
//
// The order of effects is: acquire the claim, load, plan, commit, release the claim, verify that no
// concurrently created ref was lost, load, delete. A crash before the commit changes nothing. A
// crash after it leaves unreachable files, which the next call finds through a record in _compactor/. No
// file is deleted if the commit outcome is unknown or a ref was lost.
//
// The error wraps ErrSkipped if gc.enabled is false, the table shares files with Nessie branches or
// another catalog entry, or a requested snapshot is in use. It wraps ErrPartial if snapshots expired
// but their files remain. Other errors may wrap ErrClaimHeld, ErrClaimLost, ErrConflict,
// ErrAmbiguous, ErrIntegrity or ErrStopped. The result is valid even on error, and retrying is safe.
func (m *Maintainer) Expire(ctx context.Context, tbl *table.Table, o ExpireOptions) (Result, error) {
	rep, err := expire.Run(ctx, m.commitConfig(), tbl, expire.Options{
		OlderThan: o.OlderThan, Cutoff: o.Cutoff, RetainLast: o.RetainLast, SnapshotIDs: o.SnapshotIDs, Scheduled: o.Scheduled,
		StreamMaxAge: o.StreamMaxAge, HarmlessSummaryKeys: o.HarmlessSummaryKeys,
		AllowFlinkV3Upsert: o.AllowFlinkV3Upsert, CleanExpiredMetadata: o.CleanExpiredMetadata,
		Cleanup:   gc.CleanupOptions{DeleteOptions: o.Deletes.within(o.Locations, o.UseTrash), Batch: cmp.Or(m.Memory, 1<<30) / bytesPerCleanupCandidate},
		KeepFiles: o.KeepFiles, SkipPurge: o.SkipPurge, DryRun: o.DryRun, MetadataOnly: o.MetadataOnly,
	})
	return explain(tbl, rep, err)
}
