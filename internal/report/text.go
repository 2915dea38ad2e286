// Package report turns structured results into text and HTML: the reason of each step, and the reports of all commands.
//
// A report on one table starts with its verdict. A report on many tables folds those that need no attention, and ends with
// those that do, followed by the verdict on all. Package layout has the building blocks.
package report

import (
	"fmt"
	"slices"
	"strings"

	"compactor/internal/outcome"
	"compactor/internal/report/layout"
	"compactor/internal/result"
	"compactor/internal/textfmt"
)

// FormatRun returns the report of a command that changes tables: one line for each step, and a total with the cost and the
// use of the claim. Skipped and failed files are always listed.
func FormatRun(r result.Run, o layout.Options) string {
	// The report of a dry run or a listing is the purpose of the command.
	o.Quiet = o.Quiet && !r.DryRun && !slices.ContainsFunc(r.Tables, listsTrash)
	if o.Quiet && r.ExitCode == 0 {
		return ""
	}

	out := layout.New(o)
	if len(r.Tables) == 1 {
		runSection(r.Tables[0], o, true).write(out)
		writeTotals(out, r, o)
		return out.String()
	}

	failures := writeTables(out, r.Tables, o)
	writeTotals(out, r, o)

	counts := tally{}
	for _, t := range r.Tables {
		counts[runVerdict(t)]++
	}
	counts.write(out, failures, o)
	return out.String()
}

// listsTrash reports whether a step lists the trash, or the snapshots that restoring their files has not brought back.
func listsTrash(t result.Table) bool {
	return slices.ContainsFunc(t.Steps, func(s result.Step) bool {
		return s.Code == result.TrashListed || (s.Restore != nil && len(s.Restore.Expirations) > 0)
	})
}

func runVerdict(t result.Table) verdict {
	isEnabled := func(s result.Step) bool { return !s.IsDisabled() }
	wouldFail := func(s result.Step) bool {
		return s.Status == outcome.Planned && len(s.Skipped) > 0 && s.SkipLimitation() == ""
	}
	switch {
	case t.Status == outcome.Stopped:
		return stopped
	case t.ExitCode != 0 || t.IsBehind(result.HasOverdue) || slices.ContainsFunc(t.Steps, wouldFail):
		return mustAct
	case t.Status == outcome.Planned:
		return due
	case t.Status == outcome.Deferred || t.IsBehind(result.Unfinished):
		return unfinished
	case t.Status == outcome.Skipped:
		return skipped
	case t.Status != outcome.NothingToDo:
		return done
	case len(t.Steps) > 0 && !slices.ContainsFunc(t.Steps, isEnabled):
		return disabled
	case slices.ContainsFunc(t.Steps, func(s result.Step) bool { return s.Wait != "" }) || t.IsBehind(result.Neglected):
		return waiting
	default:
		return idle
	}
}

func runSection(t result.Table, o layout.Options, isOnlyTable bool) section {
	s := section{tables: []string{t.Table}, verdict: runVerdict(t), rows: stepRows(t, o, isOnlyTable), cause: sharedCause(t)}
	if t.ExitCode != 0 {
		s.detail = fmt.Sprintf("exit code %d", t.ExitCode)
	} else if t.Status == outcome.Planned {
		s.detail = "dry run"
	}
	return s
}

// writeTables describes the tables of a run on several, and the remarks on them. It omits the uneventful tables, and
// returns the sections of those on which a person must act, the most severe last.
func writeTables(out *layout.Text, tables []result.Table, o layout.Options) (failures []section) {
	tables = slices.DeleteFunc(slices.Clone(tables), func(t result.Table) bool { return o.Quiet && t.ExitCode == 0 && runVerdict(t) != mustAct })
	var remarks []remark
	if !o.Verbose {
		tables, remarks = extractRemarks(tables)
		tables = slices.DeleteFunc(tables, isUneventful)
	}

	var sections []section
	var failed []result.Table
	var routine []string
	for _, t := range tables {
		if runVerdict(t) == mustAct {
			failed = append(failed, t)
			continue
		}
		s := runSection(t, o, false)
		if isRoutine(t, s) && !o.Verbose {
			routine = append(routine, t.Table)
			if len(routine) > maxListLines {
				continue
			}
		}
		sections = append(sections, s)
	}
	writeSections(out, sections, o)
	out.Gap()
	if len(routine) > maxListLines {
		paragraph(out, "Not listed", textfmt.Count(len(routine)-maxListLines, "more table")+" with routine work, which -v lists")
	}
	writeRemarks(out, remarks, o)

	slices.SortStableFunc(failed, func(a, b result.Table) int { return outcome.Compare(b.Status, a.Status) })
	for _, t := range failed {
		failures = append(failures, runSection(t, o, false))
	}
	return failures
}

// isRoutine reports whether the total covers a table well enough: its section has no details, and it loses no rows.
func isRoutine(t result.Table, s section) bool {
	isSpecial := func(r layout.Row) bool { return r.Tone == layout.Removal || strings.HasPrefix(r.Label, " ") }
	return (t.Status == outcome.Done || t.Status == outcome.Planned) && !slices.ContainsFunc(s.rows, isSpecial)
}

// isUneventful reports whether a table is unchanged and needs no attention: it had no work, or the run ended first.
func isUneventful(t result.Table) bool {
	if len(t.Steps) == 0 && t.Status == outcome.Stopped {
		return true
	}
	return t.ExitCode == 0 && !slices.ContainsFunc(t.Steps, isNotable)
}

// writeTotals writes what concerns the whole run.
func writeTotals(out *layout.Text, r result.Run, o layout.Options) {
	out.Gap()
	if bytes := reclaimableByFlag(r); bytes > 0 && len(r.Tables) > 1 && !o.Quiet {
		paragraph(out, "Reclaimable", "at least "+textfmt.Bytes(bytes)+", with run --expire")
	}
	if hasDependentPlans(r) {
		paragraph(out, "Note", "the plan may change once a table's earlier steps have run")
	}

	left := r.CountWorkLeft()
	backlog := describeWorkLeft(left)
	paragraph(out, "Left for the next run", backlog)
	if len(r.Tables) > 1 || backlog == "" {
		paragraph(out, "Behind", describeBehind(left.Behind))
	}

	sum := total(r)
	paragraph(out, "Total", sum)
	if sum != "" && !r.DryRun && r.Cost != (result.Cost{}) {
		paragraph(out, "Cost", describeCost(r.Cost))
	}
	paragraph(out, "Claim", claimTotal(r))
	if r.DryRun && slices.ContainsFunc(r.Tables, func(t result.Table) bool { return runVerdict(t) == due }) {
		paragraph(out, "To do this", "repeat the command without --dry-run")
	}
}
