package main

import (
	"slices"
	"time"

	"github.com/rs/zerolog"
	"github.com/urfave/cli/v2"

	"compactor/internal/outcome"
	"compactor/internal/result"
	"compactor/internal/runner"
)

func runCommand(env environment) *cli.Command {
	return tableCommand(env, &cli.Command{
		Name:  "run",
		Flags: slices.Concat(compactFlags(), []cli.Flag{maxDeletesFlag()}, buildFlags([]keyFlag{overrideDeleteDisabledFlag()}, tablesCategory)),
	}, scheduledSteps()...)
}

// job is a runner.Job whose steps are not yet built.
type job struct {
	runner.Job

	// coldFront is true for ColdFront's command line, which names one table or view of a ColdFront server.
	coldFront bool
	// ignoreError, if set, reports whether a table's error should count as success.
	ignoreError func(result.Table) bool
	// metadataLocation is as in runner.Runner.
	metadataLocation string
}

// tableCommand adds the flags and the action that apply steps to the selected tables.
func tableCommand(env environment, cmd *cli.Command, kinds ...stepKind) *cli.Command {
	cmd.ArgsUsage = tableArgsUsage
	cmd.Flags = slices.Concat(cmd.Flags, selectionFlags(), []cli.Flag{
		&cli.IntFlag{Name: "parallel", Usage: "process `N` tables concurrently; they share the --memory limit", DefaultText: "1", Category: tablesCategory},
		&cli.StringFlag{Name: "max-duration", Usage: "start no new work after `DURATION`, and report the remaining work", Category: tablesCategory},
	}, buildFlags(externalKeyFlags(), tablesCategory), globalFlags())
	cmd.Action = documentAction(env, func(c *cli.Context, env environment) (document, error) {
		tables, err := selectTables(c)
		if err != nil {
			return nil, err
		}
		_, onSpark := stringFlag(c, sparkRemoteFlag)
		rep, err := runSteps(c, env, job{Job: runner.Job{Tables: tables, Explicit: len(kinds) == 1, Local: !onSpark && !c.IsSet("shard")}}, kinds...)
		if rep == nil {
			return nil, err
		}
		return runDocument{rep}, err
	})
	return cmd
}

// runSteps applies the steps to every selected table, continuing after a table fails. It returns
// the report and its most severe error. The report is nil if the run could not start.
func runSteps(c *cli.Context, env environment, j job, kinds ...stepKind) (*result.Run, error) {
	parsed, err := parseSteps(c, kinds...)
	if err != nil {
		return nil, err
	}

	s, err := openSession(c, env, sessionOptions{runsSteps: true, claim: !boolFlag(c, "dry-run"), catalog: true, coldFront: j.coldFront})
	if err != nil {
		publishFailure(c, env, outcome.WithCancelCause(c.Context, err))
		return nil, err
	}
	defer s.close()

	rep := newReport(s.started)
	rep.RunID, rep.DryRun = s.runID, s.dryRun
	if s.claimer != nil {
		rep.ClaimMode = string(s.claimer.Mode())
	}
	if j.Steps = parsed.in(s); j.coldFront {
		j.Tables.Names[0] = s.resolveColdFrontView(c.Context, j.Tables.Names[0])
	}
	s.runner.MetadataLocation = j.metadataLocation
	tables, errs, err := s.runner.Run(c.Context, j.Job)
	if err != nil {
		s.publishMetrics(c.Context, finishReport(rep, s.now(), err), nil)
		return nil, err
	}

	rep.Tables = tables
	outcomes := map[string]error{}
	for i, t := range rep.Tables {
		outcomes[t.Table] = errs[i]
		if errs[i] != nil && j.ignoreError != nil && j.ignoreError(t) {
			rep.Tables[i].ExitCode, errs[i] = 0, nil
		}
	}

	rep.Totals, rep.WorkLeft = rep.CountTotals(), rep.CountWorkLeft()
	worst := outcome.MostSevere(errs...)
	rep = finishReport(rep, time.Now(), worst)
	s.progress.Close()
	s.publishMetrics(c.Context, rep, s.runner.Gone(j.Tables, outcomes))
	return &rep, worst
}

// publishFailure publishes metrics for a run that could not open its session. It does nothing if
// the configuration is unreadable.
func publishFailure(c *cli.Context, env environment, err error) {
	if s, openErr := openSession(c, env, sessionOptions{logLevel: zerolog.ErrorLevel, catalogOptional: true}); openErr == nil && !s.dryRun {
		s.publishMetrics(c.Context, finishReport(newReport(s.now()), s.now(), err), nil)
	}
}
