package action

import (
	"context"
	"time"

	"compactor/internal/config"
	"compactor/internal/gc"
	"compactor/internal/iceberg/branchview"
	"compactor/internal/result"
	"compactor/internal/runner"
	"compactor/internal/step/expire"
	"compactor/internal/step/orphans"
)

// bytesPerCleanupCandidate is the memory budgeted for each file that an expiration may delete. It is twice
// the typical need, so that the cleanup stays well below the memory limit.
const bytesPerCleanupCandidate = 192

// Expire returns the step that expires snapshots. Of request, it uses Cutoff, SnapshotIDs and Cleanup.Locations.
func Expire(request expire.Options) runner.Step {
	return runner.Step{
		Name:        result.StepExpire,
		Enabled:     func(p *config.Policy) *bool { return &p.Expire.Enabled },
		Reclaimable: func(t runner.Target) int64 { return forecastExpiration(t, time.Now()).EstimateBytesFreed() },
		Precheck:    runner.ReadsMetadata,
		Run: func(ctx context.Context, t runner.Target) (result.Step, error) {
			p := t.Policy.Expire
			o := retention(t.Policy)
			o.Cutoff = request.Cutoff
			o.SnapshotIDs = request.SnapshotIDs
			o.Scheduled = t.IsScheduled()
			o.CleanExpiredMetadata = p.CleanExpiredMetadata
			o.Cleanup.DeleteOptions = deleteOptions(t, append(p.LocationList(), request.Cleanup.Locations...), p.UseTrash)
			o.Cleanup.Batch = t.Memory / bytesPerCleanupCandidate
			o.SkipPurge = t.IsScheduled() && t.Policy.Orphans.Enabled
			o.DryRun = t.DryRun
			o.MetadataOnly = t.ManifestsOnly
			rep, err := expire.Run(ctx, commitConfig(t), t.Table, runner.Hooked(t.Runner, o))

			if !o.Cutoff.IsZero() {
				t.Policy.Expire.OlderThan = config.Duration(time.Since(o.Cutoff).Truncate(time.Second))
			}
			if len(o.SnapshotIDs) == 0 {
				rep.Notes = append(rep.Notes, t.ShortenedRetention(result.StepExpire)...)
			}
			return explained(t, rep, err)
		},
	}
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

// Orphans returns the step that removes orphan files. It uses the fields of request that removeOrphans does not
// set. age, if not nil, replaces the policy's minimum age, and may be lower than a policy permits.
func Orphans(request gc.OrphanOptions, age *time.Duration) runner.Step {
	return runner.Step{
		Name:     result.StepOrphans,
		Enabled:  func(p *config.Policy) *bool { return &p.Orphans.Enabled },
		Precheck: runner.ListsFiles,
		Run: func(ctx context.Context, t runner.Target) (result.Step, error) {
			if age != nil {
				t.Policy.Orphans.OlderThan = config.Duration(*age)
			}
			o := request
			o.Scheduled = t.IsScheduled()

			rep, err := removeOrphans(ctx, t, o)
			rep.Notes = append(rep.Notes, t.ShortenedRetention(result.StepOrphans)...)
			return rep, err
		},
	}
}

func removeOrphans(ctx context.Context, t runner.Target, o gc.OrphanOptions) (result.Step, error) {
	p := t.Policy.Orphans
	o.OlderThan = time.Duration(p.OlderThan)
	o.MaxRatio = p.MaxRatio
	o.TrashDroppedTables = p.TrashDroppedTables
	o.StreamMaxAge = streamMaxAge(t.Policy)
	o.DeleteOptions = deleteOptions(t, o.Locations, true)
	o.Memory = t.Memory
	o.DryRun = t.DryRun
	o.MetadataOnly = t.ManifestsOnly

	rep, err := orphans.Run(ctx, commitConfig(t), t.Table, runner.Hooked(t.Runner, o))
	return explained(t, rep, err)
}

// deleteOptions returns the settings that expiration and orphan removal share.
func deleteOptions(t runner.Target, locations []string, useTrash bool) gc.DeleteOptions {
	o := gc.DeleteOptions{
		Locations:              locations,
		FallbackGracePeriod:    time.Duration(t.Policy.Orphans.GracePeriod),
		OverrideDeleteDisabled: t.Runner.Config.Storage.OverrideDeleteDisabled,
		Budget:                 t.Runner.Deletes,
		Progress:               func(done, total int) { t.Task.SetFiles("deleting", done, total) },
	}
	if useTrash {
		o.GracePeriod = o.FallbackGracePeriod
	}
	return o
}
