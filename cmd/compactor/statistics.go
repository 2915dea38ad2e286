package main

import (
	"github.com/urfave/cli/v2"

	"compactor/cmd/compactor/internal/cmdline"
	"compactor/cmd/compactor/internal/session"
	"compactor/pkg/maintenance"
)

func statisticsCommand(env cmdline.Env) *cli.Command {
	return tableCommand(env, &cli.Command{
		Name:    "statistics",
		Aliases: []string{"compute-table-stats"},
		Flags:   append(cmdline.BuildFlags(statisticsKeyFlags(), "Statistics:"), cmdline.DryRunFlag()),
	}, func(c *cli.Context, tables maintenance.Tables) (session.Command, error) {
		return stepCommand(c, tables, maintenance.StatisticsOptions{}, statisticsKeyFlags()), nil
	})
}
