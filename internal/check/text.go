package check

import (
	"fmt"
	"strings"
	"time"

	"github.com/dustin/go-humanize"

	"compactor/internal/result"
	"compactor/internal/tablename"
	"compactor/internal/textfmt"
)

// findingsPerKind is how many findings of a kind the text shows by default.
const findingsPerKind = 20

// Text formats the report for a terminal. Unless verbose is set, it shortens long lists of findings.
func (r *Report) Text(verbose bool) string {
	var b strings.Builder
	line := func(label, text string) {
		if text != "" {
			fmt.Fprintf(&b, "  %-11s  %s\n", label, tablename.EscapeAndJoinLines(text))
		}
	}

	severities := map[Severity]int{}
	for _, f := range r.Findings {
		severities[f.Severity]++
	}
	verdict := string(r.Status)
	if len(r.Overdue) > 0 {
		verdict += ", but keeps rows past their retention"
	}
	fmt.Fprintf(&b, "%s: %s (%s, %s)\n", r.Table, verdict, textfmt.Count(severities[Error], "error"), textfmt.Count(severities[Warning], "warning"))

	kinds := map[Kind]int{}
	for _, f := range r.Findings {
		kinds[f.Kind]++
		if verbose || kinds[f.Kind] <= findingsPerKind {
			line(string(f.Severity), fmt.Sprintf("%s %s", f.FileType, f.File))
			line("  problem", f.Message)
			line("  affects", f.scope())
			if f.AddedBy != nil {
				line("  added by", "snapshot "+f.AddedBy.String())
			}
			line("  fix", f.Fix)
			b.WriteString("\n")
		}
	}
	for _, kind := range Kinds() {
		if more := kinds[kind] - findingsPerKind; more > 0 && !verbose {
			line("not shown", fmt.Sprintf("%s of kind %s (use --verbose)", textfmt.Count(more, "more finding"), kind))
		}
	}

	for _, o := range r.Overdue {
		line("overdue", DescribeOverdue(o))
		line("  cause", o.Cause)
		line("  fix", o.Fix)
		b.WriteString("\n")
	}

	for _, ref := range r.Refs {
		switch {
		case ref.Status != Broken:
			line(ref.Type, fmt.Sprintf("%s: %s at snapshot %d", ref.Name, ref.Status, ref.SnapshotID))
		case ref.NewestIntact == nil:
			line(ref.Type, ref.Name+": broken; no intact snapshot was found")
		default:
			line(ref.Type, ref.Name+": broken; the newest intact snapshot is "+ref.NewestIntact.String())
		}
	}

	n := r.Checked
	line("checked", textfmt.Count(n.Snapshots, "snapshot")+", "+textfmt.Count(n.Manifests, "manifest")+", "+textfmt.Count(n.Files, "file"))
	if n.FilesRead > 0 {
		line("read", fmt.Sprintf("%s (%s)", textfmt.Count(n.FilesRead, "file"), humanize.IBytes(uint64(n.BytesRead))))
	}
	for _, what := range r.NotChecked {
		line("not checked", what)
	}
	return b.String()
}

// scope describes the rows and refs that a finding affects.
func (f Finding) scope() string {
	var parts []string
	if f.Rows != nil {
		parts = append(parts, textfmt.Count(*f.Rows, "row"))
	}
	if f.Partition != "" {
		parts = append(parts, "in partition "+f.Partition)
	}
	if len(f.Refs) > 0 {
		parts = append(parts, "on "+strings.Join(f.Refs, ", "))
	} else if f.Snapshots > 0 {
		parts = append(parts, "in "+textfmt.Count(f.Snapshots, "older snapshot"))
	}
	return strings.Join(parts, " ")
}

// String returns the snapshot's ID, time and engine.
func (s Snapshot) String() string {
	switch {
	case s.At == nil:
		return fmt.Sprintf("%d (expired)", s.ID)
	case s.Engine == "":
		return fmt.Sprintf("%d (%s)", s.ID, s.At.Format(time.RFC3339))
	default:
		return fmt.Sprintf("%d (%s, %s)", s.ID, s.At.Format(time.RFC3339), s.Engine)
	}
}

// DescribeOverdue names the policy, and says how much is overdue and since when.
func DescribeOverdue(o result.Overdue) string {
	text := o.Policy + " is not met"
	if o.Files > 0 {
		text += " in " + textfmt.Count(o.Files, "data file")
	}
	if !o.Since.IsZero() {
		text += ", since " + o.Since.UTC().Format(time.DateOnly)
	}
	return text
}
