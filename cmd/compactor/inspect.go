package main

import (
	"errors"
	"slices"

	"github.com/urfave/cli/v2"

	"compactor/cmd/compactor/internal/cmdline"
	"compactor/cmd/compactor/internal/session"
	"compactor/internal/outcome"
	"compactor/internal/report"
	"compactor/internal/report/layout"
	"compactor/internal/textfmt"
	"compactor/pkg/maintenance"
)

func inspectCommand(env cmdline.Env) *cli.Command {
	return &cli.Command{
		Name:      "inspect",
		ArgsUsage: cmdline.TableArgsUsage,
		Flags: slices.Concat([]cli.Flag{
			&cli.StringFlag{Name: "html", Usage: "also write a self-contained HTML report to `FILE`"},
			&cli.BoolFlag{Name: "estimate-orphans", Usage: "list each table's location to count orphans and all other files"},
		}, cmdline.BuildFlags(inspectKeyFlags(), ""), cmdline.SelectionFlags(), cmdline.GlobalFlags()),
		Action: cmdline.DocumentAction(env, inspectTables),
	}
}

func inspectTables(c *cli.Context, env cmdline.Env) (cmdline.Document, error) {
	tables, err := cmdline.SelectTables(c)
	if err != nil {
		return nil, err
	}
	htmlPath, wantsHTML := cmdline.String(c, "html")
	if wantsHTML {
		if htmlPath, err = resolveHTMLPath(htmlPath); err != nil {
			return nil, err
		}
	}

	s, err := session.OpenWithCatalog(c, env, session.Options{HasBudget: true, KeyFlags: inspectKeyFlags()})
	if err != nil {
		return nil, err
	}
	defer s.Close()
	rep, worst := s.Maintainer().Inspect(c.Context, tables, maintenance.InspectOptions{EstimateOrphans: c.Bool("estimate-orphans"), History: wantsHTML})
	d := rep.Details()
	if d == nil {
		return nil, worst
	}

	if wantsHTML {
		if err := replaceFile(htmlPath, rep.WriteHTML); err != nil {
			d.Error = err.Error()
			d.ExitCode = cmdline.ExitCode(outcome.MostSevere(worst, err))
			worst = cmdline.JSONOnlyError{Err: errors.Join(worst, err)}
		}
	}
	preview := func(flags string) string { return previewCommand(c, s.Runner.Commands, flags) }
	return cmdline.NewReport(c, env, d, func(o layout.Options) string { return report.FormatInspection(*d, preview, o) }), worst
}

// previewCommand returns the dry run of the work that an inspection has found, on the same tables and branch.
func previewCommand(c *cli.Context, commands textfmt.Commands, runFlags string) string {
	line := commands.Plain("run" + runFlags + " --dry-run")
	if where, isSet := cmdline.String(c, "where"); isSet { // Only compact has that flag.
		line = commands.Plain("compact --dry-run") + textfmt.Flag("where", where)
	}
	if branch, isSet := cmdline.String(c, "branch"); isSet {
		line += textfmt.Flag("branch", branch)
	}
	for _, glob := range c.StringSlice("exclude") {
		line += textfmt.Flag("exclude", glob)
	}
	if cmdline.Bool(c, "all") {
		line += " --all"
	}
	return line + textfmt.Arguments(c.Args().Slice())
}
