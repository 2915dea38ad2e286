package maintenance

import (
	"cmp"
	"context"

	"compactor/internal/action"
	"compactor/internal/check"
	"compactor/internal/runner"
)

// CheckOptions configures [Maintainer.Check]. The zero value checks the metadata of every branch and tag, and that
// their files exist.
type CheckOptions struct {
	Ref          string  // check only this branch or tag
	AllSnapshots bool    // check every snapshot, not only the heads; cannot be combined with Ref
	ReadData     float64 // the fraction of the data and delete files to read, chosen at random; 1 reads all
}

// CheckReport is the result of [Maintainer.Check].
type CheckReport struct {
	Tables []CheckResult

	raw *action.CheckReport
}

// CheckResult is the result of checking one table.
type CheckResult struct {
	Table string // namespace.table
	// Status is "intact", "broken", or "incomplete" if some files could not be checked. It is empty if Err is set.
	Status   string
	Findings []Finding // errors first
	Err      error     // why the table could not be checked
}

// Finding is one problem of a table.
type Finding struct {
	Kind     string // such as "missing"; "compactor check" reports the same kinds
	Severity string // "error" or "warning"
	File     string // location
	Message  string
	Fix      string // what the repair did, or what an operator can do
}

// Check looks for missing and corrupt files and for wrong metadata. It only reads, and acquires no claim. The error
// wraps ErrBroken if a table is broken, and otherwise ErrPartial if files could not be checked. The report is valid even
// with an error.
func (m *Maintainer) Check(ctx context.Context, tables Tables, o CheckOptions) (CheckReport, error) {
	r, err := m.template.NewRun()
	if err := cmp.Or(err, atMostOne("CheckOptions: Ref and AllSnapshots", o.Ref != "", o.AllSnapshots)); err != nil {
		return CheckReport{}, err
	}
	raw, err := action.Check(ctx, r, runner.Tables(tables), check.Options{Ref: o.Ref, AllSnapshots: o.AllSnapshots, ReadData: o.ReadData})
	err = markStopped(ctx, err)
	if raw == nil {
		return CheckReport{}, err
	}

	rep := CheckReport{raw: raw}
	for _, t := range raw.Outcomes {
		out := CheckResult{Table: t.Report.Table, Status: string(t.Report.Status), Err: t.Err}
		for _, f := range t.Report.Findings {
			out.Findings = append(out.Findings, Finding{Kind: string(f.Kind), Severity: string(f.Severity), File: f.File, Message: f.Message, Fix: f.Fix})
		}
		rep.Tables = append(rep.Tables, out)
	}
	return rep, err
}

// MarshalJSON returns the JSON report of "compactor check", or null if the check did not start.
func (r CheckReport) MarshalJSON() ([]byte, error) { return marshalRedacted(r.raw) }

// Raw is for the compactor command, and its type may change at any time. It is nil if the check did not start.
func (r CheckReport) Raw() *action.CheckReport { return r.raw }
