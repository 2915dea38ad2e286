package main

import (
	"slices"

	"github.com/urfave/cli/v2"

	"compactor/cmd/compactor/internal/cmdline"
	"compactor/cmd/compactor/internal/session"
	"compactor/internal/outcome"
	"compactor/pkg/maintenance"
)

func ttlCommand(env cmdline.Env) *cli.Command {
	cmd := tableCommand(env, &cli.Command{
		Name:         "ttl",
		Flags:        []cli.Flag{cmdline.DryRunFlag()},
		OnUsageError: onTTLUsageError,
	}, func(c *cli.Context, tables maintenance.Tables) (session.Command, error) {
		return stepCommand(c, tables, maintenance.TTLOptions{}, nil), nil
	})
	selection := cmdline.LongNames(cmdline.SelectionFlags())
	cmd.Flags = slices.DeleteFunc(cmd.Flags, func(f cli.Flag) bool { return slices.Contains(selection, f.Names()[0]) })
	return cmd
}

// onTTLUsageError explains why ttl lacks the flags that other commands suggest.
func onTTLUsageError(c *cli.Context, err error, isSubcommand bool) error {
	name := cmdline.UnknownFlag(err)
	if !slices.Contains([]string{"all", "column", olderThanFlag}, name) {
		return cmdline.OnUsageError(c, err, isSubcommand)
	}
	return outcome.Usagef("ttl has no --%s, because it removes rows: name each table, and set its policy in the configuration file; see compactor help ttl", name)
}
