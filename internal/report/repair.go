package report

import (
	"time"

	"compactor/internal/outcome"
	"compactor/internal/result"
	"compactor/internal/textfmt"
)

func writeRepair(line lineFunc, s result.Step, verbose bool) {
	if s.Repair == nil {
		return
	}

	fixed := "fixed"
	if s.Status == outcome.Planned {
		fixed = "would fix"
	}
	writeRepairProblems(line, fixed, s.Repair.Fixes, verbose)
	writeRepairProblems(line, "left", s.Repair.Remaining, verbose)
	for _, note := range s.Repair.Notes {
		line("note", "%s", note)
	}
	if s.Repair.Operation != "" && s.Status != outcome.Planned {
		line("snapshot", "%s -> %s (%s)", formatSnapshotID(s.Rounds[0].Parent), formatSnapshotID(s.SnapshotAfter), s.Repair.Operation)
	}
}

// commandLabel marks a line that is not wrapped, so that it can be pasted into a shell.
const commandLabel = "command"

func writeRepairProblems(line lineFunc, label string, problems []result.Problem, verbose bool) {
	for i, p := range problems {
		if i == maxListLines && !verbose {
			line("", "and %d more (use --verbose)", len(problems)-i)
			break
		}

		line(label, "%s %s", p.FileType, p.File)
		line("  problem", "%s", p.Message)
		if p.Rows != nil && p.Partition != "" {
			line("  affects", "%s in partition %s", textfmt.Count(*p.Rows, "row"), p.Partition)
		} else if p.Rows != nil {
			line("  affects", "%s", textfmt.Count(*p.Rows, "row"))
		}

		if v := p.Version; v != nil {
			if v.ID == "" {
				line("  recoverable", "probably: it has a delete marker, but listing its versions requires s3:ListBucketVersions")
			} else {
				line("  recoverable", "version %s (%s, %s)", v.ID, textfmt.Bytes(v.Bytes), v.Modified.Format(time.RFC3339))
			}
			line("  "+commandLabel, "%s", v.Command)
		}
		line("  fix", "%s", p.Action)
	}
}

// repairReason describes a repair and its effect on rows in one line.
func repairReason(p *result.Repair) string {
	fix, drop := "fixed ", "; dropped "
	if p.DryRun {
		fix, drop = "would fix ", "; would drop "
	}

	reason := fix + textfmt.Count(len(p.Fixes), "problem")
	switch {
	case p.Obstacle != "":
		return "nothing was changed: " + p.Obstacle
	case len(p.Fixes) > 0:
	case len(p.Remaining) > 0:
		reason = "nothing was changed"
	case p.ReadData:
		return "no problems found"
	default:
		return "no problems found; use --read-data to check the contents of files"
	}

	if p.MissingRows > 0 {
		reason += drop + textfmt.Count(p.MissingRows, "row") + " of missing files"
	}
	if p.DuplicateRows > 0 {
		reason += drop + textfmt.Count(p.DuplicateRows, "duplicate row")
	}
	if p.DeletesDropped > 0 {
		reason += drop + textfmt.Count(p.DeletesDropped, "delete record") + ", so deleted rows can return"
	}
	if len(p.Remaining) > 0 {
		reason += "; " + textfmt.Count(len(p.Remaining), "problem") + " left"
	}
	return reason
}
