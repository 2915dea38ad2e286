package maintenance

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/catalog"
	"compactor/internal/catalog/ownership"
	"compactor/internal/check"
	"compactor/internal/inspect"
	"compactor/internal/outcome"
	"compactor/internal/redact"
	"compactor/internal/report"
	"compactor/internal/runner"
	"compactor/internal/store"
	"compactor/internal/store/tableio"
	"compactor/internal/tablename"
	"compactor/internal/version"
)

// CheckOptions configures [Maintainer.Check]. The zero value checks the metadata of every branch and tag, and that
// their files exist.
type CheckOptions struct {
	// Ref, if not empty, restricts the check to this branch or tag. By default, every branch and tag is checked.
	Ref string
	// AllSnapshots checks every snapshot of the table. Without it, the check covers the snapshots that branches and
	// tags point to. It cannot be combined with Ref.
	AllSnapshots bool
	// ReadData is the fraction of the data and delete files, from 0 to 1, whose contents are read to find corrupt pages
	// and wrong record counts or metrics. The files are chosen at random. With the default of 0, the check covers the
	// metadata and that the files exist.
	ReadData float64
}

// CheckReport is the result of [Maintainer.Check].
type CheckReport struct {
	// Tables has one result per selected table, including the tables that could not be checked. It omits a table that
	// Check skipped, because the table was dropped or has a limitation such as encryption.
	Tables []CheckResult

	raw *report.Checks
}

// CheckResult is the result of checking one table.
type CheckResult struct {
	Table string // namespace.table
	// Status is "intact", "broken", or "incomplete" if some files could not be checked. It is empty if Err is set.
	Status string
	// Findings lists the table's problems, with the errors before the warnings.
	Findings []Finding
	Err      error // why the table could not be checked
}

// Finding is one problem of a table.
type Finding struct {
	Kind     string // the type of problem, such as "missing", as "compactor check" reports it
	Severity string // "error" or "warning"
	File     string // the location of the affected file
	Message  string
	Fix      string // what the repair did, or what an operator can do
}

// Check looks for missing and corrupt files and for wrong metadata. It only reads, and acquires no claim. It returns
// the most severe error of any table: ErrBroken for a broken table, the error of a table whose check failed, or
// ErrPartial if only some files could not be checked. The report is valid even with an error.
//
// A table that only a glob or All selects is skipped if it has been dropped, or if a limitation such as encryption
// prevents its check.
func (m *Maintainer) Check(ctx context.Context, tables Tables, o CheckOptions) (_ CheckReport, err error) {
	defer markStopped(ctx, &err)
	r, err := m.newRun()
	if err := cmp.Or(err, atMostOne("CheckOptions: Ref and AllSnapshots", o.Ref != "", o.AllSnapshots)); err != nil {
		return CheckReport{}, err
	}
	selection, err := r.Select(ctx, runner.Tables(tables))
	if err != nil {
		return CheckReport{}, err
	}

	// A check of all tables also looks for other tables of the catalog that use a table's files.
	options := check.Options{Ref: o.Ref, AllSnapshots: o.AllSnapshots, ReadData: o.ReadData, FindIntact: true}
	if tables.All {
		options.Search = func(ctx context.Context, tbl *table.Table) (*ownership.Neighbors, error) {
			return r.Index.Search(ctx, r.Catalog, tbl, ownership.Complete)
		}
	}

	doc := report.Checks{Program: "compactor", Version: version.Get().Version, At: r.Started, Tables: []check.Report{}}
	var errs []error
	fail := func(name string, err error) {
		doc.Failed = append(doc.Failed, inspect.Failure{Table: name, Error: redact.String(err.Error())})
		doc.Outcomes = append(doc.Outcomes, report.CheckedTable{Report: check.Report{Table: name}, Err: err})
		errs = append(errs, outcome.WithCancelCause(ctx, err))
	}
	for _, failure := range selection.Failures {
		fail(failure.Name, failure.Err)
	}

	// A table that only a glob or All has selected is not a failure if it was dropped since the listing, or if a
	// limitation prevents its check.
	reports, tableErrs := checkTables(ctx, r, selection.Chosen, options)
	for n, ident := range selection.Chosen {
		switch rep, err := reports[n], tableErrs[n]; {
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

	// Let the report tell which tables no longer exist or are excluded.
	outcomes := map[string]error{}
	for _, t := range doc.Outcomes {
		outcomes[t.Report.Table] = t.Err
	}
	doc.Gone = r.Gone(selection, outcomes)

	worst := outcome.MostSevere(errs...)
	doc.ExitCode = outcome.Of(worst).ExitCode
	return newCheckReport(&doc), worst
}

func newCheckReport(raw *report.Checks) CheckReport {
	rep := CheckReport{raw: raw}
	for _, t := range raw.Outcomes {
		out := CheckResult{Table: t.Report.Table, Status: string(t.Report.Status), Err: t.Err}
		for _, f := range t.Report.Findings {
			out.Findings = append(out.Findings, Finding{Kind: string(f.Kind), Severity: string(f.Severity), File: f.File, Message: f.Message, Fix: f.Fix})
		}
		rep.Tables = append(rep.Tables, out)
	}
	return rep
}

// Details returns the full report, or nil if the check did not start. See [Report.Details].
func (r CheckReport) Details() *report.Checks { return r.raw }

// MarshalJSON returns the JSON report of "compactor check", or null if the check did not start.
func (r CheckReport) MarshalJSON() ([]byte, error) { return marshalRedacted(r.raw) }

// checkTables checks many small tables at a time, and each large table alone. It returns the results of checkTable in the
// order of idents.
func checkTables(ctx context.Context, r *runner.Runner, idents []table.Identifier, o check.Options) ([]check.Report, []error) {
	reports := make([]check.Report, len(idents))
	errs := make([]error, len(idents))
	r.Progress.SetTables(len(idents))

	sharing := r.Budget.ShareForReading(len(idents))
	r.Index.Concurrency = sharing.Tables // The other tables wait while a search loads the catalog.
	sharing.ForEach(ctx, len(idents), nil, func(n int, isAlone bool) (isDone bool) {
		o := o
		o.Memory = sharing.Memory
		if isAlone {
			o.Memory = r.Budget.Memory - runner.BaseMemory
		}
		reports[n], errs[n] = checkTable(ctx, r, idents[n], o, isAlone)
		if !isAlone && (errors.Is(errs[n], store.ErrReadLimit) || check.LacksMemory(reports[n], errs[n])) {
			return false
		}
		r.Progress.NextTable()
		return true
	})
	return reports, errs
}

// checkTable loads and checks one table. Problems of the table are findings in the report, and an error means that the
// table could not be checked. A table that fails to load because its metadata file is missing or corrupt also gets a
// report. Unless isAlone is true, a table that is too large for o.Memory fails with store.ErrReadLimit.
func checkTable(ctx context.Context, r *runner.Runner, ident table.Identifier, o check.Options, isAlone bool) (check.Report, error) {
	task := r.Progress.StartPhase(tablename.String(ident)+" check", "loading")
	defer task.Done()

	ctx = r.TableContext(ctx)
	o.Progress = task.SetFiles
	o.Reload = func(ctx context.Context) (*table.Table, error) {
		tbl, err := r.Catalog.LoadTable(ctx, ident)
		if err != nil {
			return nil, err
		}
		return tableio.WithLocations(tbl, r.Locations(ident)), nil
	}
	memory := o.Memory
	if isAlone {
		memory = r.Budget.Memory
	}
	t, err := r.LoadWithin(ctx, ident, memory)
	if !isAlone {
		fits := err == nil && t.ManifestsFit(ctx, memory) && (o.ReadData == 0 || t.DataFits(memory))
		if errors.Is(err, store.ErrReadLimit) || (err == nil && !fits) {
			return check.Report{}, store.ErrReadLimit
		}
	}
	if errors.Is(err, table.ErrInvalidMetadata) {
		err = fmt.Errorf("%w; restore the metadata file, or pass an earlier one to repair --repoint-to", err)
	}
	if err != nil {
		return check.Unloadable(ctx, r.Catalog, ident, err, o)
	}

	o.RepointCaveat = catalog.RepointCaveat(r.Catalog)
	rep, err := check.Table(ctx, t.Table, o)
	if errors.Is(err, check.ErrUnknownRef) {
		err = outcome.Usagef("--branch %v", err)
	}
	return rep, err
}

// checkLimitation returns the limitation, such as encryption, that has prevented the check of a healthy table, or "" if
// there is none. rep and err are the results of checkTable. Check skips such a table unless the caller named it,
// because it would otherwise fail every scheduled check.
func checkLimitation(rep check.Report, err error) outcome.Limitation {
	isEncrypted := slices.ContainsFunc(rep.Findings, func(f check.Finding) bool { return errors.Is(f.Err, check.ErrEncrypted) })
	if isEncrypted && rep.Status == check.Incomplete {
		return outcome.LimitationEncryption
	}
	return catalog.LimitationOf(err)
}

// checkOutcome converts the status of a checked table to the error that determines the exit code: ErrBroken for a
// broken table, ErrPartial if some files could not be checked, and nil for an intact table.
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
