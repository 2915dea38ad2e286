package main

import (
	"context"
	"slices"

	"github.com/urfave/cli/v2"

	"compactor/internal/outcome"
	"compactor/internal/result"
	"compactor/internal/runner"
	"compactor/pkg/maintenance"
)

func restoreCommand(env environment) *cli.Command {
	return &cli.Command{
		Name: "restore", ArgsUsage: "TABLE",
		Flags: slices.Concat([]cli.Flag{
			&cli.StringFlag{Name: "run", Usage: "restore the files that `RUN` moved to the trash"},
			&cli.BoolFlag{Name: "all-runs", Usage: "restore every file in the trash"},
			&cli.StringSliceFlag{Name: "location", Usage: "also restore files under `URI`, outside the table's location; may be repeated"},
			dryRunFlag(),
		}, globalFlags()),
		Action: documentAction(env, func(c *cli.Context, env environment) (document, error) {
			return runOnOneTable(c, env, stepKind{Step: runner.Step{Name: result.StepRestore, Recovers: true}, parse: parseRestore})
		}),
	}
}

func parseRestore(c *cli.Context) (stepFunc, error) {
	run, hasRun := stringFlag(c, "run")
	o := maintenance.RestoreOptions{Run: run, AllRuns: boolFlag(c, "all-runs")}
	switch {
	case hasRun && run == "":
		return nil, emptyFlagError("run")
	case hasRun && o.AllRuns:
		return nil, outcome.Usagef("--run cannot be combined with --all-runs")
	}
	locations, err := locationsFlag(c)
	if err != nil {
		return nil, err
	}

	return func(ctx context.Context, tgt target) (result.Step, error) {
		o.DryRun, o.Locations = tgt.DryRun, append(tgt.Policy.Expire.LocationList(), locations...)
		return tgt.maintainer().Restore(ctx, tgt.Table, o)
	}, nil
}
