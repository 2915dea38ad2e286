package main

import (
	"context"

	"github.com/urfave/cli/v2"

	"compactor/internal/result"
	"compactor/pkg/maintenance"
)

func statisticsCommand(env environment) *cli.Command {
	return tableCommand(env, &cli.Command{
		Name:    "statistics",
		Aliases: []string{"compute-table-stats"},
		Flags:   append(buildFlags(statisticsKeyFlags(), "Statistics:"), dryRunFlag()),
	}, statisticsStep)
}

func statisticsStep(*cli.Context) (step, error) {
	return step{result.StepStatistics, func(ctx context.Context, tgt target) (result.Step, error) {
		s := tgt.session
		tgt.ignoreDeadline = true
		return tgt.maintainer().Statistics(ctx, tgt.table, maintenance.StatisticsOptions{
			Columns: tgt.policy.Statistics.Columns, NoPartitions: !tgt.policy.Statistics.Partitions, DryRun: s.dryRun,
			Progress: func(done, total int) { tgt.task.SetFiles("reading", done, total) },
		})
	}}, nil
}
