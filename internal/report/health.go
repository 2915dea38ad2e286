package report

import (
	"slices"
	"strings"
	"time"

	"compactor/internal/inspect"
	"compactor/internal/report/layout"
	"compactor/internal/result"
	"compactor/internal/textfmt"
)

// Preview returns the command that previews the due work of the inspected tables. flags has the flags of the run command
// that enable steps, each with a leading space.
type Preview func(flags string) string

// FormatInspection returns the text report of the inspect command.
func FormatInspection(r inspect.Report, preview Preview, o layout.Options) string {
	out := layout.New(o)
	switch {
	case len(r.Tables)+len(r.Failed)+len(r.Skipped) != 1:
		newOverview(r).write(out, preview, o)
	case len(r.Tables) == 1:
		writeHealth(out, r.Tables[0], r.At, preview, o)
	case len(r.Failed) == 1:
		failureSections(r.Failed)[0].write(out)
	default:
		section{tables: []string{r.Skipped[0].Table}, verdict: skipped, rows: layout.Rows{{Label: "reason", Text: r.Skipped[0].Reason}}}.write(out)
	}
	return out.String()
}

func failureSections(failures []inspect.Failure) (sections []section) {
	for _, f := range failures {
		rows := layout.Rows{{Label: "error", Text: f.Error, Tone: layout.Act}}
		sections = append(sections, section{tables: []string{f.Table}, verdict: mustAct, rows: rows, cause: f.Cause})
	}
	return sections
}

// writeHealth writes the verdict on one table, the steps that explain it, and an inventory. If a person must act, the report
// ends with the reason instead.
func writeHealth(out *layout.Text, h inspect.Health, now time.Time, preview Preview, o layout.Options) {
	s := section{tables: []string{h.Title()}, verdict: healthVerdict(h)}
	if s.verdict == mustAct && !o.Verbose {
		for _, p := range h.Steps {
			if stepVerdict(p) == due {
				s.rows = append(s.rows, predictionRows(p)...)
			}
		}
		s.rows = append(s.rows, problemRows(h)...)
		s.write(out)
		return
	}

	if hasDueStep(h) {
		s.rows = append(s.rows, layout.Row{Label: "preview", Text: preview(enablingFlags([]inspect.Health{h})), IsCommand: true})
	}

	for _, p := range h.Steps {
		if o.Verbose || isEventful(p) {
			s.rows = append(s.rows, predictionRows(p)...)
		}
	}
	for _, note := range healthNotes(h) {
		if !slices.ContainsFunc(s.rows, func(r layout.Row) bool { return strings.Contains(r.Text, note) }) {
			s.rows.Add("note", "%s", note)
		}
	}

	if len(s.rows) > 0 {
		s.rows = append(s.rows, layout.Row{})
	}
	s.rows = append(s.rows, inventory{h, now, o.Verbose}.rows()...)
	s.write(out)
}

// healthVerdict returns the most urgent verdict on the steps of a table.
func healthVerdict(h inspect.Health) verdict {
	worst := healthy
	if slices.ContainsFunc(h.Steps, isDisabledCompaction) || h.Disabled {
		worst = disabled
	}
	for _, p := range h.Steps {
		if v := stepVerdict(p); v != idle {
			worst = min(worst, v)
		}
	}
	return worst
}

func stepVerdict(p inspect.StepPrediction) verdict {
	switch {
	case p.Fails || p.IsOverdue:
		return mustAct
	case isDue(p):
		return due
	case p.Disabled && p.NeglectedFiles < result.ManySmallFiles:
		return idle
	case p.Postponed != "" || p.NeglectedFiles > 0:
		return waiting
	default:
		return idle
	}
}

// isDue reports whether a step has work, even if only its flag would make a run do it.
func isDue(p inspect.StepPrediction) bool { return p.Due || p.IfEnabled != "" }

func hasDueStep(h inspect.Health) bool { return slices.ContainsFunc(h.Steps, isDue) }

// isEventful reports whether a step is worth a line without --verbose.
func isEventful(p inspect.StepPrediction) bool {
	return stepVerdict(p) != idle || p.IsSkipped || p.IsOptedOut || isDisabledCompaction(p)
}

// isDisabledCompaction reports whether p is a compaction that was not evaluated, so that the table may have any number of files.
func isDisabledCompaction(p inspect.StepPrediction) bool {
	return p.Step == result.StepCompact && p.Disabled
}

// enablingFlags returns the flags without which a run would not do all work that is due.
func enablingFlags(tables []inspect.Health) (flags string) {
	for _, step := range result.ScheduledSteps() {
		needsFlag := func(p inspect.StepPrediction) bool { return p.Step == step && p.IfEnabled != "" }
		if slices.ContainsFunc(tables, func(h inspect.Health) bool { return slices.ContainsFunc(h.Steps, needsFlag) }) {
			flags += " --" + step
		}
	}
	return flags
}

// stepTone returns the tone of a step, wherever it is named.
func stepTone(p inspect.StepPrediction) layout.Tone {
	switch v := stepVerdict(p); {
	case v == idle:
		return layout.Plain
	case v == due && p.Dropped.Files > 0:
		return layout.Removal
	default:
		return v.wording().tone
	}
}

// stepStatus returns the words for a step that a run would not simply do or leave out, and otherwise "".
func stepStatus(p inspect.StepPrediction) string {
	switch {
	case p.Fails:
		return "would fail"
	case p.IsOverdue:
		return "overdue"
	case isDue(p):
		return ""
	case p.Postponed != "":
		return "postponed"
	case p.NeglectedFiles > 0:
		return "blocked"
	case p.IsSkipped:
		return "does not apply"
	default:
		return ""
	}
}

// predictionRows describes what a run would do in one step.
func predictionRows(p inspect.StepPrediction) layout.Rows {
	rows := layout.Rows{{Label: p.Step, Status: stepStatus(p), Text: p.Reason, Tone: stepTone(p)}}
	if p.IfEnabled != "" {
		rows[0].Text = p.IfEnabled
	}
	if !strings.Contains(p.Reason, p.Postponed) {
		detailsOf(&rows)("postponed", "%s", p.Postponed)
	}
	for _, note := range p.Notes {
		rows.Add("  note", "%s", note)
	}
	return rows
}

// problemRows describes the steps on which a person must act. Steps that would fail alike share a row.
func problemRows(h inspect.Health) (rows layout.Rows) {
	problems := slices.DeleteFunc(slices.Clone(h.Steps), func(p inspect.StepPrediction) bool { return stepVerdict(p) != mustAct })
	for _, group := range groupBy(problems, func(p inspect.StepPrediction) string { return p.Reason }) {
		rows = append(rows, predictionRows(group[0])...)
	}
	return rows
}

// healthNotes returns the advice on a table, and what makes its figures incomplete.
func healthNotes(h inspect.Health) []string {
	notes := slices.Clone(h.Notes)
	for _, p := range h.Steps {
		switch {
		case p.IsOverdue:
		case p.NeglectedFiles > 0 && p.Disabled:
			notes = append(notes, "disabled by the property compactor.disabled; about "+textfmt.Count(p.NeglectedFiles, "small file")+" added since the last compaction")
		default:
			notes = append(notes, p.Notes...)
		}
	}
	if h.Storage.Reason != "" {
		notes = append(notes, "the storage is incomplete: "+h.Storage.Reason)
	}
	if o := h.Orphans; o != nil && o.Reason != "" && o.Limitation == "" {
		notes = append(notes, "the orphans are unknown: "+o.Reason)
	}
	return notes
}

// WouldExpire is the inspect.StepPrediction.IfEnabled of an expiration.
func WouldExpire(snapshots int, bytes int64) string {
	if bytes == 0 {
		return "would remove " + textfmt.Count(snapshots, "snapshot")
	}
	return "would remove " + textfmt.Count(snapshots, "snapshot") + ", and free " + textfmt.Bytes(bytes)
}

// WouldRemoveOrphans describes the orphans that a listing has found.
func WouldRemoveOrphans(o inspect.Orphans) string {
	return "would remove " + textfmt.Count(o.Files, "unreferenced file") + sizeClause(o.Bytes) + " older than " + o.Age
}
