package report

import (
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
	for i, c := range s.Repair.GivenUp {
		if i == maxListLines && !verbose {
			line("", "and %d more (use --verbose)", len(s.Repair.GivenUp)-i)
			break
		}
		line("gives up", "%s, committed at %s", c.Description, textfmt.ExactTime(c.Committed))
	}
	for _, note := range s.Repair.Notes {
		line("note", "%s", note)
	}
	if s.Repair.Operation != "" && s.Status != outcome.Planned {
		line("snapshot", "%s -> %s (%s)", formatSnapshotID(s.Rounds[0].Parent), formatSnapshotID(s.SnapshotAfter), s.Repair.Operation)
	}
	if s.Repair.NextCommand != "" {
		line("next", "the metadata file that the table leaves would look like a lost commit, so discard it:")
		line(commandLabel, "%s", s.Repair.NextCommand)
	}
}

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
			switch {
			case v.TrashRun != "":
				line("  recoverable", "from the trash (%s, run %s)", textfmt.Bytes(v.Bytes), v.TrashRun)
			case v.ID == "":
				line("  recoverable", "probably: it has a delete marker, but listing its versions requires s3:ListBucketVersions")
			default:
				line("  recoverable", "version %s (%s, %s)", v.ID, textfmt.Bytes(v.Bytes), textfmt.ExactTime(*v.Modified))
			}
			line("  "+commandLabel, "%s", v.Command)
		}
		line("  fix", "%s", p.Action)
	}
}

// repairReason describes a repair and its effect on rows in one line.
func repairReason(p *result.Repair) string {
	verb := func(past, plain string) string {
		if p.DryRun {
			return "would " + plain + " "
		}
		return past + " "
	}
	drop := "; " + verb("dropped", "drop")

	reason := verb("fixed", "fix") + textfmt.Count(len(p.Fixes), "problem")
	switch {
	case p.Obstacle != "" && len(p.Fixes) > 0:
		return verb("restored", "restore") + textfmt.Count(len(p.Fixes), "file") + ", and nothing else: " + p.Obstacle
	case p.Obstacle != "":
		return "nothing was changed: " + p.Obstacle
	case p.RolledBackTo != nil:
		reason = verb("rolled", "roll") + "back to snapshot " + formatSnapshotID(p.RolledBackTo)
	case p.RepointedTo != "":
		reason = verb("pointed", "point") + "the catalog at " + p.RepointedTo
	case len(p.Discarded) > 0:
		reason = verb("moved", "move") + "the metadata of " + textfmt.Count(len(p.Discarded), "failed commit") + " to the trash"
	case len(p.Fixes) > 0:
	case len(p.Expired) > 0:
		reason = "the branch needs no fix"
	case len(p.Remaining) > 0:
		reason = "nothing was changed"
	case p.ReadData:
		return "no problems found"
	default:
		return "no problems found; use --read-data to check the contents of files"
	}

	reason += countClause("; "+verb("put", "put")+"back %s", int(p.FilesPutBack), "file")
	reason += countClause("; "+verb("gave", "give")+"up %s", len(p.GivenUp), "commit")
	reason += countClause("; "+verb("expired", "expire")+"%s", len(p.Expired), "snapshot")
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
