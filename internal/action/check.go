package action

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/catalog"
	"compactor/internal/check"
	"compactor/internal/inspect"
	"compactor/internal/outcome"
	"compactor/internal/ownership"
	"compactor/internal/redact"
	"compactor/internal/report"
	"compactor/internal/runner"
	"compactor/internal/store"
	"compactor/internal/tablename"
	"compactor/internal/version"
)

// CheckReport is the result of Check.
type CheckReport struct {
	Program  string            `json:"program"`
	Version  string            `json:"version"`
	At       time.Time         `json:"at"`
	ExitCode int               `json:"exit_code"`
	Tables   []check.Report    `json:"tables"`
	Failed   []inspect.Failure `json:"failed,omitempty"`

	Gone        func(name string) bool `json:"-"` // see runner.Runner.Gone
	Outcomes    []report.CheckedTable  `json:"-"` // Tables and Failed, with their errors
	Unsupported int                    `json:"-"` // tables that were left out because of a limitation
}

// Check checks the selected tables, and returns their most severe error. Of o, it uses Ref, AllSnapshots and ReadData.
// The report is nil if no table was selected.
func Check(ctx context.Context, r *runner.Runner, tables runner.Tables, o check.Options) (*CheckReport, error) {
	selection, err := r.Select(ctx, tables)
	if err != nil {
		return nil, err
	}

	o.FindIntact = true
	if tables.All {
		o.Search = func(ctx context.Context, tbl *table.Table) (*ownership.Neighbors, error) {
			return r.Index.Search(ctx, r.Catalog, tbl, ownership.Complete)
		}
	}

	doc := CheckReport{Program: "compactor", Version: version.Get().Version, At: r.Started, Tables: []check.Report{}}
	var errs []error
	fail := func(name string, err error) {
		doc.Failed = append(doc.Failed, inspect.Failure{Table: name, Error: redact.String(err.Error())})
		doc.Outcomes = append(doc.Outcomes, report.CheckedTable{Report: check.Report{Table: name}, Err: err})
		errs = append(errs, outcome.WithCancelCause(ctx, err))
	}
	for _, failure := range selection.Failures {
		fail(failure.Name, failure.Err)
	}
	r.Progress.SetTables(len(selection.Chosen))
	for _, ident := range selection.Chosen {
		r.Progress.NextTable()
		switch rep, err := checkTable(ctx, r, ident, o); {
		case !selection.IsNamed(ident) && r.WasDropped(ctx, ident, err):
		case !selection.IsNamed(ident) && checkLimitation(rep, err) != "":
			doc.Unsupported++
			r.Log.Info().Str("table", tablename.String(ident)).Str("limitation", string(checkLimitation(rep, err))).Msg("table cannot be checked")
		case err != nil:
			fail(tablename.String(ident), err)
		default:
			doc.Tables = append(doc.Tables, rep)
			doc.Outcomes = append(doc.Outcomes, report.CheckedTable{Report: rep})
			errs = append(errs, checkOutcome(rep))
		}
	}

	outcomes := map[string]error{}
	for _, t := range doc.Outcomes {
		outcomes[t.Report.Table] = t.Err
	}
	doc.Gone = r.Gone(selection, outcomes)

	worst := outcome.MostSevere(errs...)
	doc.ExitCode = outcome.Of(worst).ExitCode
	return &doc, worst
}

func checkTable(ctx context.Context, r *runner.Runner, ident table.Identifier, o check.Options) (check.Report, error) {
	task := r.Progress.StartPhase(tablename.String(ident)+" check", "loading")
	defer task.Done()

	ctx = r.TableContext(ctx, ident)
	o.Memory = r.Budget.Memory - runner.BaseMemory
	o.Progress = task.SetFiles
	o.Reload = func(ctx context.Context) (*table.Table, error) { return r.Catalog.LoadTable(ctx, ident) }
	tbl, err := o.Reload(store.WithReadLimit(ctx, r.Budget.Memory/store.MetadataExpansion))
	if errors.Is(err, table.ErrInvalidMetadata) {
		err = fmt.Errorf("%w; restore the metadata file, or register the table again with an earlier one", err)
	}
	if err != nil {
		return check.Unloadable(ctx, r.Catalog, ident, err, o)
	}

	o.CanRepoint = r.Catalog.IsMetastore()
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
