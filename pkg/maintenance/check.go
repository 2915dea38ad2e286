package maintenance

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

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
	// Overdue lists the retention policies that an intact table does not meet.
	Overdue []Overdue
	Err     error // why the table could not be checked
}

// Overdue describes rows that a retention policy should have removed long ago.
type Overdue struct {
	Policy string    // its key, such as "ttl"
	Files  int       // the data files with such rows, or 0 if that is unknown
	Since  time.Time // when the first of the rows became due, or zero if that is unknown
	Cause  string
	Fix    string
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
// the most severe error of any table: ErrBroken for a broken table, the error of a table whose check failed,
// ErrPartial if only some files could not be checked, or ErrOverdue if a table's retention policy is not met. The report
// is valid even with an error.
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
	read := func(ctx context.Context, ident table.Identifier, a runner.Allowance) (check.Report, error) {
		rep, err := checkTable(ctx, r, ident, options, a)
		switch {
		case !a.IsAlone && check.LacksMemory(rep, err):
			return rep, store.ErrReadLimit
		case isEncrypted(rep) && !selection.IsNamed(ident):
			return rep, outcome.WithLimitation(outcome.LimitationEncryption, outcome.ErrSkipped)
		}
		return rep, err
	}
	for _, t := range r.ReadTables(ctx, selection, read) {
		switch {
		case t.Omission != nil && t.Omission.IsAbsent:
		case t.Omission != nil:
			doc.Unsupported++
			r.Log.Info().Str("table", t.Name).Str("limitation", string(t.Omission.Limitation)).Msg("table cannot be checked")
		case t.Err != nil:
			doc.Failed = append(doc.Failed, inspect.Failure{Table: t.Name, Error: redact.String(t.Err.Error())})
			doc.Outcomes = append(doc.Outcomes, report.CheckedTable{Report: check.Report{Table: t.Name}, Err: t.Err})
			errs = append(errs, outcome.WithCancelCause(ctx, t.Err))
		default:
			doc.Tables = append(doc.Tables, t.Value)
			doc.Outcomes = append(doc.Outcomes, report.CheckedTable{Report: t.Value})
			errs = append(errs, checkOutcome(t.Value))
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
		for _, o := range t.Report.Overdue {
			out.Overdue = append(out.Overdue, Overdue(o))
		}
		rep.Tables = append(rep.Tables, out)
	}
	return rep
}

// Details returns the full report, or nil if the check did not start. See [Report.Details].
func (r CheckReport) Details() *report.Checks { return r.raw }

// MarshalJSON returns the JSON report of "compactor check", or null if the check did not start.
func (r CheckReport) MarshalJSON() ([]byte, error) { return marshalRedacted(r.raw) }

// checkTable loads and checks one table. Problems of the table are findings in the report, and an error means that the
// table could not be checked. A table that fails to load because its metadata file is missing or corrupt also gets a
// report. Unless a.IsAlone is true, a table that is too large for a.Memory fails with store.ErrReadLimit.
func checkTable(ctx context.Context, r *runner.Runner, ident table.Identifier, o check.Options, a runner.Allowance) (check.Report, error) {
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
	o.Memory = min(a.Memory, r.Budget.Memory-runner.BaseMemory)
	t, err := r.LoadWithin(ctx, ident, a.Memory)
	if !a.IsAlone {
		fits := err == nil && t.ManifestsFit(ctx, a.Memory) && (o.ReadData == 0 || t.DataFits(a.Memory))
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
	if err == nil && rep.Status == check.Intact && o.Ref == "" {
		rep.Overdue, err = t.FindOverdue(ctx, scheduled(RunOptions{}))
	}
	return rep, err
}

// isEncrypted reports whether only encryption has prevented the check of a table.
func isEncrypted(rep check.Report) bool {
	return rep.Status == check.Incomplete && slices.ContainsFunc(rep.Findings, func(f check.Finding) bool { return errors.Is(f.Err, check.ErrEncrypted) })
}

// checkOutcome converts the status of a checked table to the error that determines the exit code: ErrBroken for a
// broken table, ErrPartial if some files could not be checked, ErrOverdue for an unmet policy, and otherwise nil.
func checkOutcome(rep check.Report) error {
	switch {
	case rep.Status == check.Broken:
		return fmt.Errorf("%s: %w", rep.Table, outcome.ErrBroken)
	case rep.Status == check.Incomplete:
		return fmt.Errorf("%s: some files could not be checked: %w", rep.Table, outcome.ErrPartial)
	case len(rep.Overdue) > 0:
		return fmt.Errorf("%s: %w", rep.Table, outcome.ErrOverdue)
	default:
		return nil
	}
}
