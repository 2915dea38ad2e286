package maintenance

import (
	"compactor/internal/repair"
	"compactor/internal/textfmt"
)

// repairReason describes a repair and its effect on rows in one line.
func repairReason(p *repair.Plan, o RepairOptions) string {
	fix, drop := "fixed ", "; dropped "
	if o.DryRun {
		fix, drop = "would fix ", "; would drop "
	}

	reason := fix + textfmt.Count(len(p.Fixes), "problem")
	switch {
	case p.Obstacle != "":
		return "nothing was changed: " + p.Obstacle
	case len(p.Fixes) > 0:
	case len(p.Remaining) > 0:
		reason = "nothing was changed"
	case o.ReadData:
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
