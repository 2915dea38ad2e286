package report

import (
	"cmp"
	"fmt"
	"io"
	"strings"

	"compactor/internal/outcome"
	"compactor/internal/result"
	"compactor/internal/tablename"
)

// coldFrontDash follows the table's name in most lines.
const coldFrontDash = " — "

// WriteColdFront writes the lines that ColdFront's compactor prints for each step, which existing scripts match. Further
// details go at the end of a line. An outcome that ColdFront's compactor does not have is marked with NOT.
func WriteColdFront(w io.Writer, t result.Table, dryRun bool) error {
	var lines []string // each continues the table's name
	if t.Error != "" {
		lines = append(lines, coldFrontDash+t.Error)
	}
	for _, s := range t.Steps {
		switch s.Step {
		case result.StepCompact:
			lines = append(lines, coldFrontCompactLines(s)...)
		case result.StepExpire:
			lines = append(lines, ": "+coldFrontExpireLine(s, dryRun))
		case result.StepOrphans:
			lines = append(lines, coldFrontDash+coldFrontOrphansLine(s, dryRun))
		}
	}

	var text strings.Builder
	for _, line := range lines {
		text.WriteString("compactor: " + t.Table + tablename.EscapeAndJoinLines(line) + "\n")
	}
	if _, err := io.WriteString(w, text.String()); err != nil {
		return fmt.Errorf("write result: %w", err)
	}
	return nil
}

// coldFrontCompactLines describes a compaction. If it rewrote files, the plan precedes the result.
func coldFrontCompactLines(s result.Step) []string {
	switch s.Status {
	case outcome.NothingToDo:
		return []string{fmt.Sprintf("%snothing to compact (%d files scanned): %s", coldFrontDash, s.Before.Files, s.Reason)}
	case outcome.Planned:
		return []string{coldFrontPlanLine(s, s.Plan.Total.Files, s.Plan.Total.Bytes)}
	case outcome.Done, outcome.Partial:
		r := s.Rewritten
		line := fmt.Sprintf("%scompacted: %d files -> %d (%d MiB -> %d MiB), %d delete file(s) dropped",
			coldFrontDash, r.FilesIn, r.FilesOut, r.BytesIn>>20, r.BytesOut>>20, s.DeletesRemoved)
		if s.Status == outcome.Partial {
			line += "; the rest was NOT compacted: " + s.Reason
		}
		return []string{coldFrontPlanLine(s, r.FilesIn+s.FilesLeft, r.BytesIn+s.BytesLeft), line}
	default:
		line := " NOT compacted: " + s.Reason
		if len(s.Skipped) > 0 && s.Skipped[0].SortKey {
			line += ". Fix coldfront.sort-key or unset it; file count is unbounded until then"
		}
		return []string{line}
	}
}

func coldFrontPlanLine(s result.Step, files int, bytes int64) string {
	target := fmt.Sprintf("%d MiB", s.Target.Bytes>>20)
	if s.Target.Bytes < 1<<20 {
		target = fmt.Sprintf("%d bytes", s.Target.Bytes)
	}
	return fmt.Sprintf("%s%d group(s), %d of %d files to rewrite (%d MiB in), target %s from %s, %d partition(s) rewritten whole",
		coldFrontDash, s.Groups, files, s.Before.Files, bytes>>20, target, cmp.Or(s.Target.Setting, "iceberg-go's default"), s.PartitionsSorted)
}

func coldFrontExpireLine(s result.Step, dryRun bool) string {
	e := s.Expire
	switch {
	case e == nil || !hasRun(s):
		return "NOT expired: " + s.Reason
	case dryRun:
		return fmt.Sprintf("%d snapshot(s); would expire %d and keep %d", len(e.Snapshots)+e.Retained, len(e.Snapshots), e.Retained) + streamNote(e)
	default:
		return fmt.Sprintf("expired %d snapshot(s), kept %d", len(e.Snapshots), e.Retained) + undeletedNote(e.Files.Failed, e.Files.Left) + streamNote(e)
	}
}

func coldFrontOrphansLine(s result.Step, dryRun bool) string {
	o := s.Orphans
	switch {
	case o == nil || !hasRun(s):
		return "orphans NOT deleted: " + s.Reason
	case dryRun:
		return fmt.Sprintf("%d orphan file(s) older than %s would be deleted", o.Found, o.MinAge)
	default:
		return fmt.Sprintf("deleted %d orphan file(s) older than %s", o.Deleted, o.MinAge) + undeletedNote(o.Failed, o.Left)
	}
}

// hasRun reports whether a step has examined the table, so that its counts mean something.
func hasRun(s result.Step) bool {
	switch s.Status {
	case outcome.NothingToDo, outcome.Planned, outcome.Done, outcome.Partial:
		return !s.IsDisabled()
	default:
		return false
	}
}

// undeletedNote returns a clause that counts the files that a step should have deleted, or "" if there are none.
func undeletedNote(failed, left int) string {
	if failed+left == 0 {
		return ""
	}
	return fmt.Sprintf("; %d file(s) failed, %d left", failed, left)
}
