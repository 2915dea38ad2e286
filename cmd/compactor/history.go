package main

import (
	"cmp"
	"context"
	"io"
	"slices"
	"time"

	"github.com/apache/iceberg-go/table"
	"github.com/urfave/cli/v2"

	"compactor/cmd/compactor/internal/cmdline"
	"compactor/cmd/compactor/internal/session"
	"compactor/internal/config"
	"compactor/internal/iceberg/branchview"
	"compactor/internal/inspect"
	"compactor/internal/outcome"
	"compactor/internal/report"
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

	if !isOneTable {
		return listHistories(c.Context, s.Runner, runner.Tables(tables), since, textOptions(env))
	}
	h, err := historyOf(c.Context, s.Runner, s.Runner.CanonicalName(c.Context, tables.Names[0]), since, s.Runner.Budget.Memory)
	if err != nil {
		return nil, err
	}
	return cmdline.NewDocument(h, func(w io.Writer) error { return h.WriteText(w, textOptions(env)) }), nil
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

// listHistories reads many tables at a time. It leaves out a table that lacks the branch, is unsupported or has been dropped,
// unless the command names it.
func listHistories(ctx context.Context, r *runner.Runner, tables runner.Tables, since time.Time, o inspect.TextOptions) (cmdline.Document, error) {
	selection, err := r.Select(ctx, tables)
	if err != nil {
		return nil, err
	}
	histories := r.ReadTables(ctx, selection, func(ctx context.Context, ident table.Identifier, a runner.Allowance) (inspect.History, error) {
		return historyOf(ctx, r, ident, since, a.Memory)
	})
	if ctx.Err() != nil {
		return nil, context.Cause(ctx)
	}

	all := inspect.Histories{Since: since, Tables: []inspect.History{}}
	var worst error
	for _, h := range histories {
		switch {
		case h.Err == nil:
			all.Tables = append(all.Tables, h.Value)
		case h.Omission == nil:
			all.Failed = append(all.Failed, inspect.Failure{Table: h.Name, Error: report.TableError(h.Name, h.Err)})
			worst = outcome.MostSevere(worst, h.Err)
		}
	}
	all.ExitCode = cmdline.ExitCode(worst)
	return cmdline.NewDocument(all, func(w io.Writer) error { return all.WriteText(w, o) }), worst
}

// historyOf loads a table within memory bytes, and returns the history of its policy's branch.
func historyOf(ctx context.Context, r *runner.Runner, ident table.Identifier, since time.Time, memory int64) (inspect.History, error) {
	tgt, err := r.LoadWithin(ctx, ident, memory)
	if err == nil {
		tgt, err = tgt.OnBranch(tgt.Policy.Branch)
	}
	if err != nil {
		return inspect.History{}, err
	}

	h, err := inspect.NewHistory(ctx, tgt.Table, since)
	if ctx.Err() != nil {
		return h, context.Cause(ctx)
	}
	if err != nil {
		r.Log.Warn().Err(err).Str("table", tgt.Name).Msg("some sizes or removals are unknown")
	}
	h.Table, h.Branch = tgt.Name, branchview.Label(tgt.Table)
	return h, nil
}
