package main

import (
	"slices"

	"github.com/urfave/cli/v2"

	"compactor/pkg/maintenance"
)

func runCommand(env environment) *cli.Command {
	return tableCommand(env, &cli.Command{
		Name:  "run",
		Flags: slices.Concat(compactFlags(), []cli.Flag{maxDeletesFlag()}, buildFlags([]keyFlag{overrideDeleteDisabledFlag()}, tablesCategory)),
	}, parseRun)
}

func parseRun(c *cli.Context, tables maintenance.Tables) (job, error) {
	o, err := compactOptions(c)
	return job{
		Options: sessionOptions{keyFlags: append(compactKeyFlags(), overrideDeleteDisabledFlag())},
		Run:     func(s *session) (maintenance.Report, error) { return s.maintainer().Run(c.Context, tables, o) },
	}, err
}

// jobParser reads the flags of a command that changes tables.
type jobParser func(*cli.Context, maintenance.Tables) (job, error)

// stepJob returns the job that applies one step. keys are the command's flags that override the policy.
func stepJob(c *cli.Context, tables maintenance.Tables, step maintenance.Step, keys []keyFlag) job {
	return job{
		Options: sessionOptions{keyFlags: keys},
		Run:     func(s *session) (maintenance.Report, error) { return s.maintainer().Apply(c.Context, tables, step) },
	}
}

// tableCommand adds the flags and the action of a command that changes any number of tables.
func tableCommand(env environment, cmd *cli.Command, parse jobParser) *cli.Command {
	cmd.ArgsUsage = tableArgsUsage
	cmd.Flags = slices.Concat(cmd.Flags, selectionFlags(), []cli.Flag{
		&cli.IntFlag{Name: "parallel", Usage: "process `N` tables concurrently; they share the --memory limit", DefaultText: "1", Category: tablesCategory},
		&cli.StringFlag{Name: "max-duration", Usage: "start no new work after `DURATION`, and report the remaining work", Category: tablesCategory},
	}, buildFlags(externalKeyFlags(), tablesCategory), globalFlags())
	cmd.Action = jobAction(env, selectTables, parse)
	return cmd
}

// jobAction returns an action that parses the arguments and the flags, runs the job and prints its report.
func jobAction(env environment, parseTables func(*cli.Context) (maintenance.Tables, error), parse jobParser) cli.ActionFunc {
	return documentAction(env, func(c *cli.Context, env environment) (document, error) {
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
