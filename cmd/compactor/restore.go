package main

import (
	"slices"

	"github.com/urfave/cli/v2"

	"compactor/internal/outcome"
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
		Action: jobAction(env, selectOneTable, parseRestore),
	}
}

func parseRestore(c *cli.Context, tables maintenance.Tables) (job, error) {
	run, hasRun := stringFlag(c, "run")
	o := maintenance.RestoreOptions{Run: run, AllRuns: boolFlag(c, "all-runs")}
	switch {
	case hasRun && run == "":
		return job{}, emptyFlagError("run")
	case hasRun && o.AllRuns:
		return job{}, outcome.Usagef("--run cannot be combined with --all-runs")
	}
	var err error
	o.Locations, err = locationsFlag(c)
	return stepJob(c, tables, o, nil), err
}
