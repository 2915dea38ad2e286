package main

import (
	"cmp"
	"slices"
	"time"

	"github.com/urfave/cli/v2"

	"compactor/cmd/compactor/internal/cmdline"
	"compactor/cmd/compactor/internal/session"
	"compactor/internal/config"
	"compactor/internal/outcome"
	"compactor/internal/report"
	"compactor/internal/report/layout"
	"compactor/internal/runner"
)

// defaultOverviewPeriod is how far back the history of several tables reaches by default. It covers the last nightly run.
const defaultOverviewPeriod = 24 * time.Hour

func historyCommand(env cmdline.Env) *cli.Command {
	return &cli.Command{
		Name: "history", ArgsUsage: cmdline.TableArgsUsage,
		Flags: slices.Concat([]cli.Flag{
			&cli.StringFlag{Name: "branch", Usage: "list the commits on branch `NAME`", DefaultText: "the policy's branch, or main"},
			&cli.StringFlag{Name: "since", Usage: "list only the changes of the last `DURATION`", DefaultText: "24h for several tables, or no limit"},
		}, cmdline.SelectionFlags(), cmdline.GlobalFlags()),
		Action: cmdline.DocumentAction(env, listHistory),
	}
}

func listHistory(c *cli.Context, env cmdline.Env) (cmdline.Document, error) {
	tables, err := cmdline.SelectTables(c)
	if err != nil {
		return nil, err
	}
	isOneTable := len(tables.Names) == 1 && len(tables.Globs) == 0
	since, err := sinceFlag(c, env.Clock()(), isOneTable)
	if err != nil {
		return nil, err
	}
	s, err := session.OpenWithCatalog(c, env, session.Options{KeyFlags: []cmdline.KeyFlag{branchFlag()}})
	if err != nil {
		return nil, err
	}
	defer s.Close()

	if isOneTable {
		h, err := s.Runner.History(c.Context, s.Runner.CanonicalName(c.Context, tables.Names[0]), since, s.Runner.Budget.Memory)
		if err != nil {
			return nil, err
		}
		return cmdline.NewReport(c, env, h, func(o layout.Options) string { return report.FormatHistory(h, o) }), nil
	}

	all, worst := s.Runner.Histories(c.Context, runner.Tables(tables), since)
	if all == nil {
		return nil, worst
	}
	all.ExitCode = cmdline.ExitCode(worst)
	return cmdline.NewReport(c, env, all, func(o layout.Options) string { return report.FormatHistories(*all, o) }), worst
}

// sinceFlag returns the time from which changes are listed. It is zero for all changes.
func sinceFlag(c *cli.Context, now time.Time, isOneTable bool) (time.Time, error) {
	value, isSet := cmdline.String(c, "since")
	if !isSet && isOneTable {
		return time.Time{}, nil
	}
	period, err := config.ParseDuration(cmp.Or(value, defaultOverviewPeriod.String()))
	if err != nil {
		return time.Time{}, outcome.Usagef("--since: %w", err)
	}
	return now.UTC().Add(-time.Duration(period)), nil
}
