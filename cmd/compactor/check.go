package main

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"compactor/cmd/compactor/internal/cmdline"
	"compactor/cmd/compactor/internal/session"
	"compactor/internal/config"
	"compactor/internal/outcome"
	"compactor/internal/report"
	"compactor/internal/report/layout"
	"compactor/internal/report/metrics"
	"compactor/pkg/maintenance"
)

func checkCommand(env cmdline.Env) *cli.Command {
	return &cli.Command{
		Name:      "check",
		ArgsUsage: cmdline.TableArgsUsage,
		Flags: slices.Concat([]cli.Flag{
			&cli.BoolFlag{Name: "all-snapshots", Usage: "check every snapshot, not only the heads of branches and tags"},
			&cli.StringFlag{Name: "branch", Usage: "check only branch or tag `NAME`"},
			&cli.BoolFlag{Name: "read-data", Usage: "also read all data and delete files"},
			&cli.StringFlag{Name: "read-data-subset", Usage: "also read a random `PERCENT` of the files, such as 5%"},
		}, cmdline.SelectionFlags(), cmdline.GlobalFlags()),
		Action: cmdline.DocumentAction(env, runCheck),
	}
}

func checkOptions(c *cli.Context) (maintenance.CheckOptions, error) {
	fraction, isSubset, err := cmdline.Parse(c, "read-data-subset", parsePercentage)
	if cmdline.Bool(c, "read-data") {
		if isSubset {
			return maintenance.CheckOptions{}, outcome.Usagef("--read-data cannot be combined with --read-data-subset")
		}
		fraction = 1
	}

	branch, _ := cmdline.String(c, "branch")
	if branch != "" && cmdline.Bool(c, "all-snapshots") {
		return maintenance.CheckOptions{}, outcome.Usagef("--branch cannot be combined with --all-snapshots")
	}
	return maintenance.CheckOptions{Ref: branch, AllSnapshots: cmdline.Bool(c, "all-snapshots"), ReadData: fraction}, err
}

// parsePercentage converts a value such as 5% to a fraction.
func parsePercentage(raw string) (float64, error) {
	if ratio, err := config.ParseRatio(raw); err == nil && strings.HasSuffix(raw, "%") && ratio > 0 && ratio <= 1 {
		return ratio, nil
	}
	return 0, fmt.Errorf("%q: expected a percentage above 0%% and up to 100%%, such as 5%%", raw)
}

func runCheck(c *cli.Context, env cmdline.Env) (cmdline.Document, error) {
	tables, err := cmdline.SelectTables(c)
	if err != nil {
		return nil, err
	}
	o, err := checkOptions(c)
	if err != nil {
		return nil, err
	}

	run := metrics.CheckRun{Started: time.Now(), AllRefs: o.Ref == ""}
	var rep maintenance.CheckReport
	s, err := session.OpenWithCatalog(c, env, session.Options{HasBudget: true, KeyFlags: []cmdline.KeyFlag{branchFlag()}})
	if err == nil {
		defer s.Close()
		rep, err = s.Maintainer().Check(c.Context, tables, o)
	}
	run.Finished = time.Now()
	run.ExitCode = cmdline.ExitCode(outcome.WithCancelCause(c.Context, err))

	var doc cmdline.Document
	if raw := rep.Details(); raw != nil {
		isSelection := tables.All || len(raw.Outcomes)+raw.Unsupported > 1
		doc = cmdline.NewReport(c, env, raw, func(o layout.Options) string { return report.FormatChecks(*raw, isSelection, o) })
		run.Tables = raw.Tables
		run.AllTables = tables.All && c.Err() == nil
		run.Gone = raw.Gone
		for _, failure := range raw.Failed {
			run.Failed = append(run.Failed, failure.Table)
		}
	}
	session.PublishMetrics(c.Context, c, env, s, func(ctx context.Context, to metrics.Target) error { return metrics.PublishCheck(ctx, to, run) })
	return doc, err
}
