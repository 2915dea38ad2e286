package main

import (
	"github.com/urfave/cli/v2"

	"compactor/pkg/maintenance"
)

func statisticsCommand(env environment) *cli.Command {
	return tableCommand(env, &cli.Command{
		Name:    "statistics",
		Aliases: []string{"compute-table-stats"},
		Flags:   append(buildFlags(statisticsKeyFlags(), "Statistics:"), dryRunFlag()),
	}, func(c *cli.Context, tables maintenance.Tables) (job, error) {
		return stepJob(c, tables, maintenance.StatisticsOptions{}, statisticsKeyFlags()), nil
	})
}
