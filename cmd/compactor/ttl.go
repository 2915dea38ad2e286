package main

import (
	"slices"
	"time"

	"github.com/urfave/cli/v2"

	"compactor/cmd/compactor/internal/cmdline"
	"compactor/cmd/compactor/internal/session"
	"compactor/internal/outcome"
	"compactor/pkg/maintenance"
)

func ttlCommand(env cmdline.Env) *cli.Command {
	cmd := tableCommand(env, &cli.Command{
		Name: "ttl",
		Flags: []cli.Flag{
			&cli.BoolFlag{Name: "undo", Usage: "get back the rows that the last run has dropped from one table"},
			&cli.StringFlag{Name: "since", Usage: "with --undo, undo every drop since `TIME`, such as 2026-12-01 or 2026-12-01T08:00:00Z"},
			&cli.BoolFlag{Name: "allow-later-changes", Usage: "with --undo, proceed although later commits have deleted or updated rows, or have added rows to the dropped partitions"},
			cmdline.DryRunFlag(),
		},
		OnUsageError: onTTLUsageError,
	}, func(c *cli.Context, tables maintenance.Tables) (session.Command, error) {
		step, err := parseTTL(c, env.Clock()())
		return stepCommand(c, tables, step, nil), err
	})
	selection := cmdline.LongNames(cmdline.SelectionFlags())
	cmd.Flags = slices.DeleteFunc(cmd.Flags, func(f cli.Flag) bool { return slices.Contains(selection, f.Names()[0]) })
	return cmd
}

// parseTTL returns the step that the flags select: a drop or its undo.
func parseTTL(c *cli.Context, now time.Time) (maintenance.Step, error) {
	since, hasSince := cmdline.String(c, "since")
	o := maintenance.UndoTTLOptions{AllowLaterChanges: cmdline.Bool(c, "allow-later-changes")}
	if !cmdline.Bool(c, "undo") {
		if hasSince || o.AllowLaterChanges {
			return nil, outcome.Usagef("--since and --allow-later-changes require --undo")
		}
		return maintenance.TTLOptions{}, nil
	}

	if hasSince {
		var err error
		if o.Since, err = parseCutoff(since, now); err != nil {
			return nil, outcome.Usagef("--since %q: %w", since, err)
		}
	}
	return o, nil
}

// onTTLUsageError explains why ttl lacks the flags that other commands suggest.
func onTTLUsageError(c *cli.Context, err error, isSubcommand bool) error {
	name := cmdline.UnknownFlag(err)
	if !slices.Contains([]string{"all", "column", olderThanFlag}, name) {
		return cmdline.OnUsageError(c, err, isSubcommand)
	}
	return outcome.Usagef("ttl has no --%s, because it removes rows: name each table, and set its policy in the configuration file; see compactor help ttl", name)
}
