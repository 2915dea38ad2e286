package main

import (
	"context"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"compactor/internal/config"
	"compactor/internal/iceberg/branchview"
	"compactor/internal/outcome"
	"compactor/internal/result"
	"compactor/internal/runner"
	"compactor/internal/step/expire"
	"compactor/pkg/maintenance"
)

func expireCommand(env environment) *cli.Command {
	const category = "Expiration:"
	return tableCommand(env, &cli.Command{
		Name:    "expire",
		Aliases: []string{"expire-snapshots"},
		Flags: append(buildFlags(expireKeyFlags(), category),
			&cli.StringSliceFlag{Name: "location", Usage: "also delete expired files under `URI`, outside the table's location; may be repeated", Category: category},
			&cli.Int64SliceFlag{Name: "snapshot-id", Aliases: []string{"snapshot-ids"}, Usage: "expire only snapshot `ID`, regardless of age; may be repeated", Category: category},
			maxDeletesFlag(),
			dryRunFlag(),
		),
	}, expireStep())
}

func expireStep() stepKind {
	return stepKind{
		Step: runner.Step{
			Name: result.StepExpire, Precheck: runner.ReadsMetadata,
			Enabled:     func(p *config.Policy) *bool { return &p.Expire.Enabled },
			Reclaimable: func(t runner.Target) int64 { return forecastExpiration(t, time.Now()).EstimateBytesFreed() },
		},
		keyFlags: expireKeyFlags, parse: parseExpire,
	}
}

// forecastExpiration applies the retention of the table's policy, even if expiration is disabled.
func forecastExpiration(t runner.Target, now time.Time) expire.Forecast {
	if t.ValidateProperties(result.StepExpire) != nil {
		return expire.Forecast{BlockedBy: expire.InvalidRetention}
	}
	p := t.Policy.Expire
	return expire.NewForecast(branchview.Main(t.Table), expire.Options{
		OlderThan: time.Duration(p.OlderThan), RetainLast: p.RetainLast, KeepFiles: p.KeepFiles,
		StreamMaxAge: streamMaxAge(p), HarmlessSummaryKeys: p.HarmlessSummaryKeyList(), AllowFlinkV3Upsert: p.AllowFlinkV3Upsert,
	}, now)
}

func parseExpire(c *cli.Context) (stepFunc, error) {
	ids := c.Int64Slice("snapshot-id")
	for _, other := range []string{olderThanFlag, "retain-last"} {
		if len(ids) > 0 && flagContext(c, other) != nil {
			return nil, outcome.Usagef("--snapshot-id cannot be combined with --%s", other)
		}
	}

	locations, err := locationsFlag(c)
	if err != nil {
		return nil, err
	}
	cutoff, err := cutoffFlag(c, time.Now())
	if err != nil {
		return nil, err
	}

	return func(ctx context.Context, tgt target) (result.Step, error) {
		p := tgt.Policy.Expire
		rep, err := tgt.maintainer().Expire(ctx, tgt.Table, maintenance.ExpireOptions{
			OlderThan: time.Duration(p.OlderThan), Cutoff: cutoff, RetainLast: p.RetainLast, SnapshotIDs: ids, Scheduled: tgt.IsScheduled(),
			StreamMaxAge: streamMaxAge(p), HarmlessSummaryKeys: p.HarmlessSummaryKeyList(), AllowFlinkV3Upsert: p.AllowFlinkV3Upsert,
			KeepFiles: p.KeepFiles, UseTrash: p.UseTrash, CleanExpiredMetadata: p.CleanExpiredMetadata,
			SkipPurge: tgt.IsScheduled() && tgt.Policy.Orphans.Enabled, MetadataOnly: tgt.ManifestsOnly,
			Deletes: tgt.deleteOptions(), DryRun: tgt.DryRun, Locations: append(p.LocationList(), locations...),
		})

		if !cutoff.IsZero() {
			tgt.Policy.Expire.OlderThan = config.Duration(time.Since(cutoff).Truncate(time.Second))
		}
		if len(ids) == 0 {
			rep.Notes = append(rep.Notes, tgt.ShortenedRetention(result.StepExpire)...)
		}
		return rep, err
	}, nil
}

func locationsFlag(c *cli.Context) ([]string, error) {
	locations, err := config.ParseLocations(strings.Join(c.StringSlice("location"), ","))
	if err != nil {
		return nil, outcome.Usagef("--location: %w", err)
	}
	return locations, nil
}

func streamMaxAge(p config.Expire) time.Duration { return periodOption(p.StreamMaxAge) }

// periodOption converts a setting, where zero means disabled, to an option, where zero means the default.
func periodOption(setting config.Duration) time.Duration {
	if setting == 0 {
		return -1
	}
	return time.Duration(setting)
}
