package main

import (
	"context"

	"github.com/urfave/cli/v2"

	"compactor/internal/config"
	"compactor/internal/result"
	"compactor/internal/runner"
	"compactor/pkg/maintenance"
)

func statisticsCommand(env environment) *cli.Command {
	return tableCommand(env, &cli.Command{
		Name:    "statistics",
		Aliases: []string{"compute-table-stats"},
		Flags:   append(buildFlags(statisticsKeyFlags(), "Statistics:"), dryRunFlag()),
	}, statisticsStep())
}

func statisticsStep() stepKind {
	return stepKind{
		Step: runner.Step{
			Name:    result.StepStatistics,
			Enabled: func(p *config.Policy) *bool { return &p.Statistics.Enabled },
		},
		keyFlags: statisticsKeyFlags, parse: parseStatistics,
	}
}

func parseStatistics(*cli.Context) (stepFunc, error) {
	return func(ctx context.Context, tgt target) (result.Step, error) {
		tgt.ignoreDeadline = true
		return tgt.maintainer().Statistics(ctx, tgt.Table, maintenance.StatisticsOptions{
			Columns: tgt.Policy.Statistics.Columns, NoPartitions: !tgt.Policy.Statistics.Partitions, DryRun: tgt.DryRun,
			Progress: func(done, total int) { tgt.Task.SetFiles("reading", done, total) },
		})
	}, nil
}
