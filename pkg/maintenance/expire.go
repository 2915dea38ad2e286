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
// settings of a branch or tag take precedence over both. Result.Notes reports an option that retains less than the
// table's properties.
type ExpireOptions struct {
	// OlderThan expires older snapshots, unless they were current during this period. The default is
	// history.expire.max-snapshot-age-ms, or 5 days. It must be at least a second, or [Zero] for no minimum age.
	OlderThan time.Duration `key:"defaults.expire.older_than"`
	// Cutoff replaces OlderThan with a time in the past, which does not move while the step waits.
	Cutoff time.Time
	// RetainLast is the number of snapshots to retain per branch regardless of age. The default is
	// history.expire.min-snapshots-to-keep, or 1.
	RetainLast int `key:"defaults.expire.retain_last"`
	// SnapshotIDs expires exactly these snapshots. It cannot be combined with the fields above. An empty list is an error,
	// but nil expires by age, so check the length of a computed list.
	SnapshotIDs []int64
	// StreamMaxAge is how long after a streaming writer's last commit the snapshots needed to restore
	// it are retained. The default is 30 days. [Zero] disables the protection.
	StreamMaxAge time.Duration `key:"defaults.expire.stream_max_age"`

	// KeepFiles removes snapshots from the metadata without deleting their files.
	KeepFiles bool `key:"defaults.expire.keep_files"`
	// UseTrash moves the files to the table's trash for the policy's orphans.grace_period, which is the default.
	// Where no trash is possible, the default deletes them at once, whereas new(true) fails. new(false) always deletes them at once.
	UseTrash *bool `key:"defaults.expire.use_trash"`
	// Locations are directories outside the table's own in which files of expired snapshots may be deleted.
	Locations []string
	// CleanExpiredMetadata also removes unused schemas and partition specs.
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

// ExpireResult describes an expiration. Unless Commits is positive, the first three fields are only its plan.
type ExpireResult struct {
	Result

	Expired     []int64  // snapshot IDs
	Retained    int      // snapshots
	RefsRemoved []string // branches and tags that were older than their maximum age
	Files       DeadFiles
}

// DeadFiles counts the files that a table no longer needs.
type DeadFiles struct {
	Found        int
	FoundBytes   int64
	Removed      int // deleted, or moved to the trash if TrashRun is set; 0 in a dry run
	RemovedBytes int64
	TrashRun     string // for RestoreOptions.Run
	Purged       int    // earlier files of the trash whose grace period had ended
}

func newExpireResult(s result.Step) ExpireResult {
	e := cmp.Or(s.Expire, &result.Expire{})
	out := ExpireResult{Result: newResult(s), Retained: e.Retained, RefsRemoved: e.Refs, Files: DeadFiles{
		Found: e.Files.Planned, FoundBytes: e.Files.PlannedBytes,
		Removed: e.Files.Deleted, RemovedBytes: e.Files.DeletedBytes,
		TrashRun: e.Files.Trash.Run, Purged: e.Files.Trash.Purged,
	}}
	for _, snapshot := range e.Snapshots {
		out.Expired = append(out.Expired, snapshot.ID)
	}
	return out
}

// Expire removes old snapshots and refs from a table's metadata in one commit under the table's
// claim. After releasing the claim, it moves the files that only those snapshots referenced to the trash, and deletes
// the files of the trash whose grace period has ended.
//
// A crash before the commit changes nothing. A crash after it leaves unreachable files, which the next call deletes.
// No file is deleted if the commit outcome is unknown, or if the commit dropped a concurrently created ref.
//
// The error wraps ErrSkipped if gc.enabled is false, the table shares files with Nessie branches or
// another catalog entry, or a requested snapshot is in use. It wraps ErrBroken if a live file is missing, and
// ErrPartial if snapshots expired but their files remain, for example in a write path that expire.locations does not list.
func (m *Maintainer) Expire(ctx context.Context, ident table.Identifier, o ExpireOptions) (ExpireResult, error) {
	rep, err := m.applyOne(ctx, ident, o)
	return newExpireResult(rep), err
}

// bytesPerCleanupCandidate is the memory budgeted for each file that an expiration may delete. It is twice
// the typical need, so that the cleanup stays well below the memory limit.
const bytesPerCleanupCandidate = 192

type expireOp ExpireOptions

func (expireOp) Traits() runner.Traits {
	return runner.Traits{Name: result.StepExpire, Precheck: runner.ReadsMetadata}
}

func (op expireOp) Run(ctx context.Context, t runner.Target) (result.Step, error) {
	o := op.options(t)
	o.Scheduled = t.IsScheduled()
	o.SkipPurge = t.IsScheduled() && t.Policy.Orphans.Enabled
	rep, err := expire.Run(ctx, commitConfig(t), t.Table, runner.Hooked(t.Runner, o))

	if !o.Cutoff.IsZero() {
		t.Policy.Expire.OlderThan = config.Retention(time.Since(o.Cutoff).Truncate(time.Second))
	}
	if len(o.SnapshotIDs) == 0 {
		rep.Notes = append(rep.Notes, t.ShortenedRetention(result.StepExpire)...)
		rep.Expire.Retention = maxSnapshotAge(t).String()
	}
	return explained(t, rep, err)
}

// options returns the options of the expire command.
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

func (expireOp) Recurrence(t runner.Target) runner.Recurrence {
	return runner.Recurrence{
		Settings: []any{t.Policy.Expire, t.Policy.Orphans},
		HasAged:  func(time.Time) bool { return expire.IsDue(t.Table.Metadata(), retention(t.Policy), time.Now()) },
	}
}

func (expireOp) ReclaimableBytes(t runner.Target) int64 {
	return forecastExpiration(t, time.Now()).EstimateBytesFreed()
}

// retention returns the options that decide which snapshots and files a policy keeps.
func retention(p config.Policy) expire.Options {
	return expire.Options{
		OlderThan:           time.Duration(p.Expire.OlderThan),
		RetainLast:          p.Expire.RetainLast,
		KeepFiles:           p.Expire.KeepFiles,
		StreamMaxAge:        streamMaxAge(p),
		HarmlessSummaryKeys: p.Expire.HarmlessSummaryKeyList(),
		AllowFlinkV3Upsert:  p.Expire.AllowFlinkV3Upsert,
	}
}

// forecastExpiration applies the retention of the table's policy, even if expiration is disabled.
func forecastExpiration(t runner.Target, now time.Time) expire.Forecast {
	if t.ValidateProperties(result.StepExpire) != nil {
		return expire.Forecast{BlockedBy: expire.InvalidRetention}
	}
	return expire.NewForecast(branchview.Main(t.Table), retention(t.Policy), now)
}

// maxSnapshotAge returns the retention of main. The branch's own setting overrides the policy.
func maxSnapshotAge(t runner.Target) config.Retention {
	for name, ref := range branchview.Main(t.Table).Metadata().Refs() {
		if name == table.MainBranch && ref.MaxSnapshotAgeMs != nil {
			return config.Retention(time.UnixMilli(*ref.MaxSnapshotAgeMs).Sub(time.UnixMilli(0))) // Sub does not overflow.
		}
	}
	return t.Policy.Expire.OlderThan
}
