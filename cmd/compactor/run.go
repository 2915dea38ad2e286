package main

import (
	"slices"

	"github.com/urfave/cli/v2"

	"compactor/cmd/compactor/internal/cmdline"
	"compactor/cmd/compactor/internal/session"
	"compactor/pkg/maintenance"
)

func runCommand(env cmdline.Env) *cli.Command {
	return tableCommand(env, &cli.Command{
		Name:  "run",
		Flags: slices.Concat(compactFlags(), []cli.Flag{cmdline.MaxDeletesFlag()}, cmdline.BuildFlags([]cmdline.KeyFlag{overrideDeleteDisabledFlag()}, cmdline.TablesCategory)),
	}, parseRun)
}

func parseRun(c *cli.Context, tables maintenance.Tables) (session.Job, error) {
	o, err := compactOptions(c)
	return session.Job{
		Options: session.Options{KeyFlags: append(compactKeyFlags(), overrideDeleteDisabledFlag())},
		Run:     func(s *session.Session) (maintenance.Report, error) { return s.Maintainer().Run(c.Context, tables, o) },
	}, err
}

// jobParser reads the flags of a command that changes tables.
type jobParser func(*cli.Context, maintenance.Tables) (session.Job, error)

// stepJob returns the job that applies one step. keys are the command's flags that override the policy.
func stepJob(c *cli.Context, tables maintenance.Tables, step maintenance.Step, keys []cmdline.KeyFlag) session.Job {
	return session.Job{
		Options: session.Options{KeyFlags: keys},
		Run: func(s *session.Session) (maintenance.Report, error) {
			return s.Maintainer().Apply(c.Context, tables, step)
		},
	}
}

// tableCommand adds the flags and the action of a command that changes any number of tables.
func tableCommand(env cmdline.Env, cmd *cli.Command, parse jobParser) *cli.Command {
	cmd.ArgsUsage = cmdline.TableArgsUsage
	cmd.Flags = slices.Concat(cmd.Flags, cmdline.SelectionFlags(), []cli.Flag{
		&cli.IntFlag{Name: "parallel", Usage: "process `N` tables concurrently; they share the --memory limit", DefaultText: "1", Category: cmdline.TablesCategory},
		&cli.StringFlag{Name: "max-duration", Usage: "start no new work after `DURATION`, and report the remaining work", Category: cmdline.TablesCategory},
	}, cmdline.BuildFlags(cmdline.ExternalKeyFlags(), cmdline.TablesCategory), cmdline.GlobalFlags())
	cmd.Action = jobAction(env, cmdline.SelectTables, parse)
	return cmd
}

// jobAction returns an action that parses the arguments and the flags, runs the job and prints its report.
func jobAction(env cmdline.Env, parseTables func(*cli.Context) (maintenance.Tables, error), parse jobParser) cli.ActionFunc {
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
