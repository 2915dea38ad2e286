package main

import (
	"cmp"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"compactor/cmd/compactor/internal/cmdline"
	"compactor/cmd/compactor/internal/session"
	"compactor/internal/config"
	"compactor/internal/outcome"
	"compactor/pkg/maintenance"
)

func expireCommand(env cmdline.Env) *cli.Command {
	const category = "Expiration:"
	return tableCommand(env, &cli.Command{
		Name:    "expire",
		Aliases: []string{"expire-snapshots"},
		Flags: append(cmdline.BuildFlags(expireKeyFlags(), category),
			&cli.StringSliceFlag{Name: "location", KeepSpace: true, Usage: "also delete expired files under `URI`, outside the table's location; may be repeated", Category: category},
			&cli.Int64SliceFlag{Name: "snapshot-id", Aliases: []string{"snapshot-ids"}, Usage: "expire only snapshot `ID`, regardless of age; may be repeated", Category: category},
			cmdline.MaxDeletesFlag(),
			cmdline.DryRunFlag(),
		),
	}, parseExpire)
}

func parseExpire(c *cli.Context, tables maintenance.Tables) (session.Command, error) {
	ids := c.Int64Slice("snapshot-id")
	for _, other := range []string{olderThanFlag, "retain-last"} {
		if len(ids) > 0 && cmdline.FlagContext(c, other) != nil {
			return session.Command{}, outcome.Usagef("--snapshot-id cannot be combined with --%s", other)
		}
	}
	locations, locationsErr := locationsFlag(c)
	cutoff, cutoffErr := cutoffFlag(c, time.Now())

	keys := expireKeyFlags()
	if !cutoff.IsZero() {
		keys = cmdline.WithoutFlag(keys, olderThanFlag)
	}
	o := maintenance.ExpireOptions{Cutoff: cutoff, Locations: locations}
	if len(ids) > 0 {
		o.SnapshotIDs = ids
	}
	return stepCommand(c, tables, o, keys), cmp.Or(locationsErr, cutoffErr)
}

func locationsFlag(c *cli.Context) ([]string, error) {
	locations, err := config.ParseLocations(strings.Join(c.StringSlice("location"), ","))
	if err != nil {
		return nil, outcome.Usagef("--location: %w", err)
	}
	return locations, nil
}
