package maintenance

import (
	"cmp"
	"context"
	"time"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/config"
	"compactor/internal/iceberg/branchview"
	"compactor/internal/outcome"
	"compactor/internal/result"
	"compactor/internal/runner"
	"compactor/internal/step/expire"
)

// ExpireOptions configures [Maintainer.Expire]. A zero field leaves the choice to the table's policy. The retention
// settings of a branch or tag take precedence over both the options and the policy. If an option retains less than the
// table's properties ask for, Result.Notes says so.
type ExpireOptions struct {
	// OlderThan is how far back time travel must keep working. Snapshots that are older expire, unless they were still
	// the current snapshot at some time in this period. The default is history.expire.max-snapshot-age-ms, or 5 days.
	// The value must be at least a second, or [Zero] for no minimum age.
	OlderThan time.Duration `key:"defaults.expire.older_than"`
	// Cutoff, if not zero, is a time in the past back to which time travel must keep working. It replaces OlderThan,
	// and cannot be combined with it. Unlike an age, the time stays fixed while the step waits for the claim.
	Cutoff time.Time
	// RetainLast is the number of snapshots to retain per branch regardless of age. The default is
	// history.expire.min-snapshots-to-keep, or 1.
	RetainLast int `key:"defaults.expire.retain_last"`
	// SnapshotIDs, if not nil, expires exactly these snapshots. It cannot be combined with OlderThan, Cutoff or
	// RetainLast. An empty, non-nil list is an error. A nil list expires snapshots by age, so check the length of a
	// computed list before you pass it.
	SnapshotIDs []int64
	// StreamMaxAge protects stopped streaming writers, such as Flink jobs. The snapshots that such a writer needs to
	// restart are retained for this long after its last commit. Then only its bookmark stays, in an empty snapshot.
	// The default is 30 days. [Zero] disables the protection.
	StreamMaxAge time.Duration `key:"defaults.expire.stream_max_age"`

	// KeepFiles removes the expired snapshots from the metadata, but deletes no files. The files that only those
	// snapshots referenced become orphans. Without it, those files are moved to the trash or deleted.
	KeepFiles bool `key:"defaults.expire.keep_files"`
	// UseTrash decides whether the files of expired snapshots are moved to the table's trash, where they stay for the
	// policy's orphans.grace_period, or are deleted at once:
	//
	//   - Nil follows the policy. By default, the trash is used if possible, and otherwise the files are deleted.
	//   - True requires the trash. The step fails if the table cannot have one.
	//   - False always deletes the files at once.
	UseTrash *bool `key:"defaults.expire.use_trash"`
	// Locations are directories, as URIs or absolute paths, in which the files of expired snapshots may be deleted, in
	// addition to the table's own directories and the policy's expire.locations. A file anywhere else is kept, although
	// its snapshots expire.
	Locations []string
	// CleanExpiredMetadata also removes from the table's metadata the schemas and partition specs that no remaining
	// snapshot needs. Without it, all schemas and specs stay.
	CleanExpiredMetadata bool `key:"defaults.expire.clean_expired_metadata"`
}

func (o ExpireOptions) build() (runner.Operation, error) {
	if o.Cutoff.After(time.Now()) {
		return nil, outcome.Usagef("ExpireOptions.Cutoff: %s is in the future", o.Cutoff)
	}
	if o.SnapshotIDs != nil && len(o.SnapshotIDs) == 0 {
		return nil, outcome.Usagef("ExpireOptions.SnapshotIDs is empty; use nil to expire snapshots by age")
	}
	locations, err := parseLocations("ExpireOptions.Locations", o.Locations)
	o.Locations = locations
	return expireOp(o), cmp.Or(err,
		atMostOne("ExpireOptions: SnapshotIDs, OlderThan and Cutoff", len(o.SnapshotIDs) > 0, o.OlderThan != 0, !o.Cutoff.IsZero()),
		atMostOne("ExpireOptions: SnapshotIDs and RetainLast", len(o.SnapshotIDs) > 0, o.RetainLast != 0))
}

// ExpireResult describes an expiration. If Commits is 0, as in a dry run, nothing has expired, and Expired, Retained
// and RefsRemoved describe only what was planned.
type ExpireResult struct {
	Result

	Expired     []int64   // IDs of the expired snapshots
	Retained    int       // the number of snapshots that remain
	RefsRemoved []string  // branches and tags that were older than their maximum age
	Files       DeadFiles // the files that only expired snapshots referenced
	// PreviousMetadata is the location of the table's metadata file from before the expiration, which still has the
	// expired snapshots. It is empty if nothing has expired.
	PreviousMetadata string
}

// DeadFiles counts the files that expiration or orphan removal found to be no longer needed, and what the step did with
// them.
type DeadFiles struct {
	Found        int // files that the table no longer needs
	FoundBytes   int64
	Removed      int // files that were deleted, or moved to the trash if TrashRun is set; 0 in a dry run
	RemovedBytes int64
	// TrashRun identifies this run's files in the trash. Pass it as RestoreOptions.Run to put them back. It is empty if
	// no file was moved to the trash.
	TrashRun string
	Purged   int // files that earlier runs had moved to the trash, and that were now deleted for good
}

func newExpireResult(s result.Step) ExpireResult {
	e := cmp.Or(s.Expire, &result.Expire{})
	out := ExpireResult{Result: newResult(s), Retained: e.Retained, RefsRemoved: e.Refs, PreviousMetadata: e.PreviousMetadata, Files: DeadFiles{
		Found: e.Files.Planned, FoundBytes: e.Files.PlannedBytes,
		Removed: e.Files.Deleted, RemovedBytes: e.Files.DeletedBytes,
		TrashRun: e.Files.Trash.Run, Purged: e.Files.Trash.Purged,
	}}
	for _, snapshot := range e.Snapshots {
		out.Expired = append(out.Expired, snapshot.ID)
	}
	return out
}

// Expire removes old snapshots and refs from a table's metadata in one commit under the table's claim. After releasing
// the claim, it removes the files that only those snapshots referenced, by default to the trash. It also deletes the
// files of the trash whose grace period has ended. If the last snapshot of a stopped streaming writer expires, Expire
// first commits an empty snapshot that repeats the writer's bookmark.
//
// A crash before the commit expires nothing. A crash after it leaves unreachable files, which the next call deletes.
// No file is deleted if the commit outcome is unknown, or if the commit dropped a concurrently created ref.
//
// The error wraps ErrSkipped if gc.enabled is false, the table shares files with Nessie branches or another catalog
// entry, or a requested snapshot is in use. It wraps ErrBroken if a live file is missing, and ErrPartial if snapshots
// expired but their files remain, for example in a write path that expire.locations does not list.
func (m *Maintainer) Expire(ctx context.Context, ident table.Identifier, o ExpireOptions) (ExpireResult, error) {
	rep, err := m.applyOne(ctx, ident, o)
	return newExpireResult(rep), err
}

// bytesPerCleanupCandidate is the memory budgeted for each file that an expiration considers deleting. The table's
// memory budget divided by this number is how many files one pass examines: about 5.6 million for 1 GiB. The value is
// twice the typical need, so that the cleanup stays well below the memory limit.
const bytesPerCleanupCandidate = 192

// expireOp is the runner.Operation of the expire step. It reads only the options that no policy can set: Cutoff,
// SnapshotIDs and Locations. The others reach it through the table's policy.
type expireOp ExpireOptions

func (expireOp) Traits() runner.Traits {
	return runner.Traits{Name: result.StepExpire, Precheck: runner.ReadsMetadata}
}

// Run expires the snapshots of one table according to its policy, and removes their files. Unless specific snapshots
// were requested, the result also states the retention that applied.
func (op expireOp) Run(ctx context.Context, t runner.Target) (result.Step, error) {
	o := op.options(t)
	o.Scheduled = t.IsScheduled()
	// If orphan removal follows in this run, that step purges the trash.
	o.SkipPurge = t.IsScheduled() && t.Policy.Orphans.Enabled
	for _, earlier := range t.Earlier {
		if earlier.Plan != nil && earlier.Plan.Healing.Commits > 0 {
			o.HealedBranch = cmp.Or(earlier.Branch, table.MainBranch)
		}
	}
	rep, err := expire.Run(ctx, commitConfig(t), t.Table, runner.Hooked(t.Runner, o))

	// Report the retention, and note if it is shorter than the table's properties ask for. Both are derived from the
	// policy, so first express a cutoff as an age in this copy of the policy.
	if !o.Cutoff.IsZero() {
		t.Policy.Expire.OlderThan = config.Retention(time.Since(o.Cutoff).Truncate(time.Second))
	}
	if len(o.SnapshotIDs) == 0 {
		rep.Notes = append(rep.Notes, t.RetentionNotes(result.StepExpire)...)
		rep.Expire.Retention = maxSnapshotAge(t).String()
	}
	return explained(t, rep, err)
}

// options combines op with the table's policy and the run's budget into the options of expire.Run. It leaves out the
// options that depend on whether the run is scheduled, which Run adds.
func (op expireOp) options(t runner.Target) expire.Options {
	p := t.Policy.Expire
	o := retention(t.Policy)
	o.Cutoff = op.Cutoff
	o.SnapshotIDs = op.SnapshotIDs
	o.Locations = op.Locations
	o.CleanExpiredMetadata = p.CleanExpiredMetadata
	o.Cleanup.DeleteOptions = deleteOptions(t)
	if t.IsSet("expire.use_trash") {
		o.Cleanup.UseTrash = &p.UseTrash
	}
	o.Cleanup.Batch = t.Memory / bytesPerCleanupCandidate
	o.DryRun = t.DryRun
	o.MetadataOnly = t.ManifestsOnly
	return o
}

// Recurrence tells a scheduled run when it must plan the expiration of an unchanged table again, instead of letting the
// hint skip it: after a change of the expire or orphans settings, or once something has become old enough to expire.
func (expireOp) Recurrence(t runner.Target) runner.Recurrence {
	return runner.Recurrence{
		Settings: []any{t.Policy.Expire, t.Policy.Orphans},
		HasAged:  func(time.Time) bool { return expire.IsDue(t.Table.Metadata(), retention(t.Policy), time.Now()) },
	}
}

// ReclaimableBytes estimates how many bytes an expiration would free now, from the table's metadata alone. The report
// shows the estimate for a table whose policy disables expiration.
func (expireOp) ReclaimableBytes(t runner.Target) int64 {
	return forecastExpiration(t, time.Now()).EstimateBytesFreed()
}

// retention returns the part of the expiration options that decides which snapshots and files are kept, as the policy p
// sets it. Real expirations and forecasts both use it, so that they agree.
func retention(p config.Policy) expire.Options {
	return expire.Options{
		OlderThan:           time.Duration(p.Expire.OlderThan),
		RetainLast:          p.Expire.RetainLast,
		KeepFiles:           p.Expire.KeepFiles,
		StreamMaxAge:        runner.StreamMaxAge(p),
		HarmlessSummaryKeys: p.Expire.HarmlessSummaryKeyList(),
		BookmarkKeys:        p.BookmarkKeyList(),
		MaintainedBranch:    p.Branch,
		AllowFlinkV3Upsert:  p.Expire.AllowFlinkV3Upsert,
	}
}

// forecastExpiration predicts which snapshots the table's policy would expire at the time now, even if the policy
// disables expiration. It uses only the loaded metadata. If the table's retention properties are invalid, the forecast
// has no snapshots, and its BlockedBy field says why.
func forecastExpiration(t runner.Target, now time.Time) expire.Forecast {
	if t.ValidateProperties(result.StepExpire) != nil {
		return expire.Forecast{BlockedBy: expire.InvalidRetention}
	}
	return expire.NewForecast(branchview.Main(t.Table), retention(t.Policy), now)
}

// maxSnapshotAge returns the age from which snapshots of the main branch expire, for the report. That is the branch's
// own max-snapshot-age-ms if it has one, and otherwise the policy's older_than.
func maxSnapshotAge(t runner.Target) config.Retention {
	for name, ref := range branchview.Main(t.Table).Metadata().Refs() {
		if name == table.MainBranch && ref.MaxSnapshotAgeMs != nil {
			return config.Retention(time.UnixMilli(*ref.MaxSnapshotAgeMs).Sub(time.UnixMilli(0))) // Sub does not overflow.
		}
	}
	return t.Policy.Expire.OlderThan
}
