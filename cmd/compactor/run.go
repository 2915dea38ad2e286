package main

import (
	"slices"

	"github.com/dustin/go-humanize/english"
	"github.com/urfave/cli/v2"

	"compactor/cmd/compactor/internal/cmdline"
	"compactor/cmd/compactor/internal/session"
	"compactor/internal/outcome"
	"compactor/pkg/maintenance"
)

func runCommand(env cmdline.Env) *cli.Command {
	return tableCommand(env, &cli.Command{
		Name:         "run",
		Flags:        append(cmdline.BuildFlags(runKeyFlags(), ""), verifyFlag(), cmdline.DryRunFlag(), cmdline.MaxDeletesFlag()),
		OnUsageError: onRunUsageError,
	}, parseRun)
}

func parseRun(c *cli.Context, tables maintenance.Tables) (session.Command, error) {
	o := maintenance.RunOptions{Verify: cmdline.Bool(c, "verify")}
	return session.Command{
		Options: session.Options{KeyFlags: runKeyFlags()},
		Run:     func(s *session.Session) (maintenance.Report, error) { return s.Maintainer().Run(c.Context, tables, o) },
	}, nil
}

// onRunUsageError names the command and the setting that replace a step's flag, which run does not have.
func onRunUsageError(c *cli.Context, err error, isSubcommand bool) error {
	name := cmdline.UnknownFlag(err)
	if name == "ttl" {
		return outcome.Usagef("run has no --%s: give the table a ttl policy; see compactor help ttl", name)
	}

	var commands, keys []string
	for _, step := range []struct {
		name  string
		flags []cmdline.KeyFlag
	}{
		{"compact", compactKeyFlags()},
		{"manifests", manifestsKeyFlags()},
		{"statistics", statisticsKeyFlags()},
		{"expire", expireKeyFlags()},
		{"orphans", append(orphanKeyFlags(), cmdline.KeyFlag{Flag: olderThanFlag, Key: "defaults.orphans.older_than"})},
	} {
		if name == step.name {
			return outcome.Usagef("run has no --%s: use compactor %[1]s, or set defaults.%[1]s.enabled; see compactor help policy", name)
		}
		for i, flag := range cmdline.BuildFlags(step.flags, "") {
			if slices.Contains(flag.Names(), name) {
				commands = append(commands, step.name)
				keys = append(keys, step.flags[i].Key)
			}
		}
	}

	if len(commands) == 0 {
		return cmdline.OnUsageError(c, err, isSubcommand)
	}
	return outcome.Usagef("run has no --%s: pass it to compactor %s, or set %s; see compactor help policy",
		name, english.WordSeries(commands, "or"), english.WordSeries(slices.Compact(keys), "or"))
}

// commandParser reads the flags of a command that changes tables.
type commandParser func(*cli.Context, maintenance.Tables) (session.Command, error)

// stepCommand returns the command that applies one step. keys are the command's flags that override the policy.
func stepCommand(c *cli.Context, tables maintenance.Tables, step maintenance.Step, keys []cmdline.KeyFlag) session.Command {
	return session.Command{
		Options: session.Options{KeyFlags: keys},
		Run: func(s *session.Session) (maintenance.Report, error) {
			return s.Maintainer().Apply(c.Context, tables, step)
		},
	}
}

// tableCommand adds the flags and the action of a command that changes any number of tables.
func tableCommand(env cmdline.Env, cmd *cli.Command, parse commandParser) *cli.Command {
	parallelDefault := "up to 16 small tables"
	if cmd.Name == "run" || cmd.Name == "compact" {
		parallelDefault = "1"
	}

	cmd.ArgsUsage = cmdline.TableArgsUsage
	cmd.Flags = slices.Concat(cmd.Flags, cmdline.SelectionFlags(), []cli.Flag{
		&cli.IntFlag{Name: "parallel", Usage: "process `N` tables concurrently; they share the --memory limit", DefaultText: parallelDefault, Category: cmdline.TablesCategory},
		&cli.StringFlag{Name: "max-duration", Usage: "after `DURATION`, start no new table, cut the remaining steps short, and report the remaining work", Category: cmdline.TablesCategory},
	}, cmdline.BuildFlags(cmdline.ExternalKeyFlags(), cmdline.TablesCategory), cmdline.GlobalFlags())
	cmd.Action = commandAction(env, cmdline.SelectTables, parse)
	return cmd
}

// commandAction returns an action that parses the arguments and the flags, runs the command and prints its report.
func commandAction(env cmdline.Env, parseTables func(*cli.Context) (maintenance.Tables, error), parse commandParser) cli.ActionFunc {
	return cmdline.DocumentAction(env, func(c *cli.Context, env cmdline.Env) (cmdline.Document, error) {
		tables, err := parseTables(c)
		if err != nil {
			return nil, err
		}
		j, err := parse(c, tables)
		if err != nil {
			return nil, err
		}
		return j.Execute(c, env)
	})
}
