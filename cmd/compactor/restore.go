package main

import (
	"slices"

	"github.com/urfave/cli/v2"

	"compactor/cmd/compactor/internal/cmdline"
	"compactor/cmd/compactor/internal/session"
	"compactor/internal/outcome"
	"compactor/pkg/maintenance"
)

func restoreCommand(env cmdline.Env) *cli.Command {
	return &cli.Command{
		Name: "restore", ArgsUsage: "TABLE",
		Flags: slices.Concat([]cli.Flag{
			&cli.StringFlag{Name: "run", Usage: "restore the files that `RUN` moved to the trash"},
			&cli.BoolFlag{Name: "all-runs", Usage: "restore every file in the trash"},
			&cli.StringSliceFlag{Name: "location", KeepSpace: true, Usage: "also restore files under `URI`, outside the table's location; may be repeated"},
			cmdline.DryRunFlag(),
		}, cmdline.GlobalFlags()),
		Action: commandAction(env, cmdline.SelectOneTable, parseRestore),
	}
}

func parseRestore(c *cli.Context, tables maintenance.Tables) (session.Command, error) {
	run, hasRun := cmdline.String(c, "run")
	o := maintenance.RestoreOptions{Run: run, AllRuns: cmdline.Bool(c, "all-runs")}
	switch {
	case hasRun && run == "":
		return session.Command{}, cmdline.EmptyFlagError("run")
	case hasRun && o.AllRuns:
		return session.Command{}, outcome.Usagef("--run cannot be combined with --all-runs")
	}
	var err error
	o.Locations, err = locationsFlag(c)
	return stepCommand(c, tables, o, nil), err
}
