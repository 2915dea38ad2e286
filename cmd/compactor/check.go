package main

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"compactor/internal/config"
	"compactor/internal/metrics"
	"compactor/internal/outcome"
	"compactor/internal/report"
	"compactor/pkg/maintenance"
)

func checkCommand(env environment) *cli.Command {
	return &cli.Command{
		Name:      "check",
		ArgsUsage: tableArgsUsage,
		Flags: slices.Concat([]cli.Flag{
			&cli.BoolFlag{Name: "all-snapshots", Usage: "check every snapshot, not only the heads of branches and tags"},
			&cli.StringFlag{Name: "branch", Usage: "check only branch or tag `NAME`"},
			&cli.BoolFlag{Name: "read-data", Usage: "also read all data and delete files"},
			&cli.StringFlag{Name: "read-data-subset", Usage: "also read a random `PERCENT` of the files, such as 5%"},
		}, selectionFlags(), globalFlags()),
		Action: documentAction(env, runCheck),
	}
}

func checkOptions(c *cli.Context) (maintenance.CheckOptions, error) {
	fraction, isSubset, err := parseFlag(c, "read-data-subset", parsePercentage)
	if boolFlag(c, "read-data") {
		if isSubset {
			return maintenance.CheckOptions{}, outcome.Usagef("--read-data cannot be combined with --read-data-subset")
		}
		fraction = 1
	}

	branch, _ := stringFlag(c, "branch")
	if branch != "" && boolFlag(c, "all-snapshots") {
		return maintenance.CheckOptions{}, outcome.Usagef("--branch cannot be combined with --all-snapshots")
	}
	return maintenance.CheckOptions{Ref: branch, AllSnapshots: boolFlag(c, "all-snapshots"), ReadData: fraction}, err
}

// parsePercentage converts a value such as 5% to a fraction.
func parsePercentage(raw string) (float64, error) {
	if ratio, err := config.ParseRatio(raw); err == nil && strings.HasSuffix(raw, "%") && ratio > 0 && ratio <= 1 {
		return ratio, nil
	}
	return 0, fmt.Errorf("%q: expected a percentage above 0%% and up to 100%%, such as 5%%", raw)
}

func runCheck(c *cli.Context, env environment) (document, error) {
	tables, err := selectTables(c)
	if err != nil {
		return nil, err
	}
	o, err := checkOptions(c)
	if err != nil {
		return nil, err
	}

	run := metrics.CheckRun{Started: time.Now(), AllRefs: o.Ref == ""}
	var rep maintenance.CheckReport
	s, err := openWithCatalog(c, env, sessionOptions{hasBudget: true, keyFlags: []keyFlag{branchFlag()}})
	if err == nil {
		defer s.close()
		rep, err = s.maintainer().Check(c.Context, tables, o)
	}
	run.Finished = time.Now()
	run.ExitCode = exitCode(outcome.WithCancelCause(c.Context, err))

	var doc document
	if raw := rep.Raw(); raw != nil {
		doc = newDocument(raw, func(w io.Writer) error {
			return writeLines(w, report.FormatChecks(raw.Outcomes, reportOptions(c, env)))
		})
		run.Tables = raw.Tables
		run.AllTables = tables.All && c.Err() == nil
		run.Gone = raw.Gone
		for _, failure := range raw.Failed {
			run.Failed = append(run.Failed, failure.Table)
		}
	}
	publishMetrics(c, env, s, func(ctx context.Context, to metrics.Target) error { return metrics.PublishCheck(ctx, to, run) })
	return doc, err
}
