package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/apache/iceberg-go/table"
	"github.com/rs/zerolog"
	"github.com/urfave/cli/v2"

	"compactor/internal/catalog"
	"compactor/internal/check"
	"compactor/internal/config"
	"compactor/internal/inspect"
	"compactor/internal/metrics"
	"compactor/internal/outcome"
	"compactor/internal/ownership"
	"compactor/internal/redact"
	"compactor/internal/report"
	"compactor/internal/runner"
	"compactor/internal/tablename"
	"compactor/internal/version"
)

// checkReport is the result of the check command.
type checkReport struct {
	Program  string            `json:"program"`
	Version  string            `json:"version"`
	At       time.Time         `json:"at"`
	ExitCode int               `json:"exit_code"`
	Tables   []check.Report    `json:"tables"`
	Failed   []inspect.Failure `json:"failed,omitempty"`

	outcomes []report.CheckedTable // Tables and Failed, with their errors
}

func (r checkReport) WriteText(w io.Writer) error {
	return writeLines(w, report.FormatChecks(r.outcomes, report.TextOptions{}))
}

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

func checkOptions(c *cli.Context) (check.Options, error) {
	fraction, isSubset, err := parseFlag(c, "read-data-subset", parsePercentage)
	if boolFlag(c, "read-data") {
		if isSubset {
			return check.Options{}, outcome.Usagef("--read-data cannot be combined with --read-data-subset")
		}
		fraction = 1
	}

	branch, _ := stringFlag(c, "branch")
	if branch != "" && boolFlag(c, "all-snapshots") {
		return check.Options{}, outcome.Usagef("--branch cannot be combined with --all-snapshots")
	}
	return check.Options{Ref: branch, AllSnapshots: boolFlag(c, "all-snapshots"), ReadData: fraction, FindIntact: true}, err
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

	s, err := openSession(c, env, sessionOptions{runsSteps: true, catalog: true})
	if err != nil {
		if offline, openErr := openSession(c, env, sessionOptions{logLevel: zerolog.ErrorLevel, catalogOptional: true}); openErr == nil {
			offline.publishCheckMetrics(c.Context, metrics.CheckRun{ExitCode: exitCode(outcome.WithCancelCause(c.Context, err))})
		}
		return nil, err
	}
	defer s.close()

	idents, listFailures, err := s.runner.Select(c.Context, &tables)
	if err != nil {
		s.publishCheckMetrics(c.Context, metrics.CheckRun{ExitCode: exitCode(outcome.WithCancelCause(c.Context, err))})
		return nil, err
	}

	if tables.All {
		o.Search = func(ctx context.Context, tbl *table.Table) (*ownership.Neighbors, error) {
			return s.runner.Index.Search(ctx, s.catalog, tbl, ownership.Complete)
		}
	}

	doc := checkReport{Program: "compactor", Version: version.Get().Version, At: s.started, Tables: []check.Report{}}
	var errs []error
	fail := func(name string, err error) {
		doc.Failed = append(doc.Failed, inspect.Failure{Table: name, Error: redact.String(err.Error())})
		doc.outcomes = append(doc.outcomes, report.CheckedTable{Report: check.Report{Table: name}, Err: err})
		errs = append(errs, outcome.WithCancelCause(c.Context, err))
	}
	for _, failure := range listFailures {
		fail(failure.Name, failure.Err)
	}
	for _, ident := range idents {
		switch rep, err := s.checkIntegrity(c.Context, ident, o); {
		case s.runner.WasDropped(c.Context, tables, ident, err):
		case !tables.IsNamed(ident) && checkLimitation(rep, err) != "":
			s.log.Info().Str("table", tablename.String(ident)).Str("limitation", string(checkLimitation(rep, err))).Msg("table cannot be checked")
		case err != nil:
			fail(tablename.String(ident), err)
		default:
			doc.Tables = append(doc.Tables, rep)
			doc.outcomes = append(doc.outcomes, report.CheckedTable{Report: rep})
			errs = append(errs, checkOutcome(rep))
		}
	}

	worst := outcome.MostSevere(errs...)
	doc.ExitCode = exitCode(worst)
	s.publishCheckMetrics(c.Context, s.checkMetrics(c.Context, doc, tables, o))
	return doc, worst
}

func (s *session) checkIntegrity(ctx context.Context, ident table.Identifier, o check.Options) (check.Report, error) {
	task := s.progress.StartPhase(tablename.String(ident)+" check", "loading")
	defer task.Done()

	o.Memory, o.Progress = s.budget.Memory-runner.BaseMemory, task.SetFiles
	o.Reload = func(ctx context.Context) (*table.Table, error) { return s.catalog.LoadTable(ctx, ident) }
	tbl, err := o.Reload(ctx)
	if errors.Is(err, table.ErrInvalidMetadata) {
		err = fmt.Errorf("%w; restore the metadata file, or register the table again with an earlier one", err)
	}
	if err != nil {
		return check.Unloadable(ctx, s.catalog, ident, err, o)
	}

	o.CanRepoint = s.catalog.IsMetastore()
	rep, err := check.Table(ctx, tbl, o)
	if errors.Is(err, check.ErrUnknownRef) {
		err = outcome.Usagef("--branch %v", err)
	}
	return rep, err
}

// checkLimitation returns the trait of a healthy table that has prevented its check, or "". As in run, such a
// table must not fail every scheduled check.
func checkLimitation(rep check.Report, err error) outcome.Limitation {
	isEncrypted := slices.ContainsFunc(rep.Findings, func(f check.Finding) bool { return errors.Is(f.Err, check.ErrEncrypted) })
	if isEncrypted && rep.Status == check.Incomplete {
		return outcome.LimitationEncryption
	}
	return catalog.LimitationOf(err)
}

// checkOutcome returns the error that determines the exit code for a report.
func checkOutcome(rep check.Report) error {
	switch rep.Status {
	case check.Broken:
		return fmt.Errorf("%s: %w", rep.Table, outcome.ErrBroken)
	case check.Incomplete:
		return fmt.Errorf("%s: some files could not be checked: %w", rep.Table, outcome.ErrPartial)
	default:
		return nil
	}
}

// checkMetrics describes a check that has selected its tables.
func (s *session) checkMetrics(ctx context.Context, doc checkReport, tables runner.Selection, o check.Options) metrics.CheckRun {
	run := metrics.CheckRun{ExitCode: doc.ExitCode, Tables: doc.Tables, AllTables: tables.All && ctx.Err() == nil, AllRefs: o.Ref == ""}
	outcomes := map[string]error{}
	for _, t := range doc.outcomes {
		outcomes[t.Report.Table] = t.Err
		if t.Err != nil {
			run.Failed = append(run.Failed, t.Report.Table)
		}
	}
	run.Gone = s.runner.Gone(tables, outcomes)
	return run
}

func (s *session) publishCheckMetrics(ctx context.Context, run metrics.CheckRun) {
	run.Started = s.started
	run.Finished = time.Now()
	s.exportMetrics(ctx, func(ctx context.Context, to metrics.Target) error { return metrics.PublishCheck(ctx, to, run) })
}
