package action

import (
	"context"
	"time"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/config"
	"compactor/internal/iceberg/branchview"
	"compactor/internal/result"
	"compactor/internal/runner"
	"compactor/internal/step/expire"
)

// bytesPerCleanupCandidate is the memory budgeted for each file that an expiration may delete. It is twice
// the typical need, so that the cleanup stays well below the memory limit.
const bytesPerCleanupCandidate = 192

// Expire returns the step that expires snapshots. Of request, it uses Cutoff, SnapshotIDs and Locations.
func Expire(request expire.Options) runner.Step {
	return runner.Step{
		Name:        result.StepExpire,
		Enabled:     func(p *config.Policy) *bool { return &p.Expire.Enabled },
		Reclaimable: func(t runner.Target) int64 { return forecastExpiration(t, time.Now()).EstimateBytesFreed() },
		Precheck:    runner.ReadsMetadata,
		Recurrence:  expireRecurrence,
		Run: func(ctx context.Context, t runner.Target) (result.Step, error) {
			o := expireOptions(t, request)
			o.Scheduled = t.IsScheduled()
			o.SkipPurge = t.IsScheduled() && t.Policy.Orphans.Enabled
			rep, err := expire.Run(ctx, commitConfig(t), t.Table, runner.Hooked(t.Runner, o))

			if !o.Cutoff.IsZero() {
				t.Policy.Expire.OlderThan = config.Duration(time.Since(o.Cutoff).Truncate(time.Second))
			}
			if len(o.SnapshotIDs) == 0 {
				rep.Notes = append(rep.Notes, t.ShortenedRetention(result.StepExpire)...)
				rep.Expire.Retention = maxSnapshotAge(t).String()
			}
			return explained(t, rep, err)
		},
	}
}

// expireOptions returns the options of the expire command.
func expireOptions(t runner.Target, request expire.Options) expire.Options {
	p := t.Policy.Expire
	o := retention(t.Policy)
	o.Cutoff = request.Cutoff
	o.SnapshotIDs = request.SnapshotIDs
	o.Locations = request.Locations
	o.CleanExpiredMetadata = p.CleanExpiredMetadata
	o.Cleanup.DeleteOptions = deleteOptions(t)
	o.Cleanup.SkipTrash = !p.UseTrash
	o.Cleanup.Batch = t.Memory / bytesPerCleanupCandidate
	o.DryRun = t.DryRun
	o.MetadataOnly = t.ManifestsOnly
	return o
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
func maxSnapshotAge(t runner.Target) config.Duration {
	for name, ref := range branchview.Main(t.Table).Metadata().Refs() {
		if name == table.MainBranch && ref.MaxSnapshotAgeMs != nil {
			return config.Duration(time.UnixMilli(*ref.MaxSnapshotAgeMs).Sub(time.UnixMilli(0))) // Sub does not overflow.
		}
	}
	return t.Policy.Expire.OlderThan
}
