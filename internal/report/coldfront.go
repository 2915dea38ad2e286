package report

import (
	"fmt"
	"io"

	"compactor/internal/outcome"
	"compactor/internal/result"
	"compactor/internal/tablename"
)

// WriteColdFront writes one line per step. It keeps the wording of ColdFront's compactor, which
// existing scripts match.
func WriteColdFront(w io.Writer, t result.Table) error {
	var lines []string
	if t.Error != "" {
		lines = append(lines, t.Error)
	}
	for _, s := range t.Steps {
		switch s.Step {
		case result.StepCompact:
			lines = append(lines, coldFrontCompactLine(s))
		case result.StepExpire:
			lines = append(lines, coldFrontExpireLine(s))
		case result.StepOrphans:
			lines = append(lines, coldFrontOrphansLine(s))
		}
	}

	text := ""
	for _, line := range lines {
		text += fmt.Sprintf("compactor: %s — %s\n", t.Table, tablename.EscapeAndJoinLines(line))
	}
	if _, err := io.WriteString(w, text); err != nil {
		return fmt.Errorf("write result: %w", err)
	}
	return nil
}

func coldFrontCompactLine(s result.Step) string {
	switch s.Status {
	case outcome.NothingToDo:
		return "nothing to compact: " + s.Reason
	case outcome.Planned:
		t := s.Plan.Total
		return fmt.Sprintf("%d group(s), %d small files -> ~%d (%d MiB in)", t.Groups, t.Files, t.Outputs, t.Bytes>>20)
	case outcome.Done, outcome.Partial:
		r := s.Rewritten
		line := fmt.Sprintf("compacted: %d files -> %d (%d MiB -> %d MiB)", r.FilesIn, r.FilesOut, r.BytesIn>>20, r.BytesOut>>20)
		if s.Status == outcome.Partial {
			line += "; the rest was NOT compacted: " + s.Reason
		}
		return line
	default:
		return "NOT compacted: " + s.Reason
	}
}

// coldFrontExpireLine describes an expiration. In a dry run it starts with the snapshot count.
func coldFrontExpireLine(s result.Step) string {
	e := s.Expire
	if e == nil { // The table is disabled.
		return "NOT expired: " + s.Reason
	}
	switch s.Status {
	case outcome.NothingToDo:
		return fmt.Sprintf("%d snapshot(s), none to expire: %s", e.Retained, s.Reason)
	case outcome.Planned:
		return fmt.Sprintf("%d snapshot(s); would expire %d and retain %d", len(e.Snapshots)+e.Retained, len(e.Snapshots), e.Retained) + streamNote(e)
	case outcome.Done, outcome.Partial:
		return fmt.Sprintf("expired %d snapshot(s), retained %d; %d file(s) deleted, %d failed, %d left",
			len(e.Snapshots), e.Retained, e.Files.Deleted, e.Files.Failed, e.Files.Left) + streamNote(e)
	default:
		return "NOT expired: " + s.Reason
	}
}

func coldFrontOrphansLine(s result.Step) string {
	o := s.Orphans
	switch s.Status {
	case outcome.NothingToDo:
		return "0 orphan file(s): " + s.Reason
	case outcome.Planned:
		return fmt.Sprintf("%d orphan file(s) would be deleted", o.Found)
	case outcome.Done, outcome.Partial:
		return fmt.Sprintf("deleted %d orphan file(s), %d failed, %d left", o.Deleted, o.Failed, o.Left)
	default:
		return "orphans NOT deleted: " + s.Reason
	}
}
