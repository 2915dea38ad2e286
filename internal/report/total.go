package report

import (
	"cmp"
	"fmt"
	"strings"

	"compactor/internal/result"
	"compactor/internal/textfmt"
)

// total sums up the changes to all tables. It returns "" for a failed run without confirmed
// changes, because a failed commit may still have been applied.
func total(r result.Run) string {
	t := r.CountTotals()
	if r.DryRun {
		return plannedTotal(t, len(r.Tables)) + plannedLimit(r, t) + " (dry run)"
	}

	changes := countClause(", %s compacted", t.FilesRead, "file") + countClause(", %s expired", t.SnapshotsExpired, "snapshot") +
		countClause(", %s deleted", t.FilesDeleted, "file") + countClause(", %s moved to the trash", t.FilesTrashed, "file") + sizeClause(t.BytesTrashed) +
		countClause(", %s restored", t.FilesRestored, "file")
	if t.BytesFreed > 0 {
		changes += ", " + textfmt.Bytes(t.BytesFreed) + " freed"
	}
	changes = cmp.Or(strings.TrimPrefix(changes, ", "), countClause("%s made", t.Commits, "commit"))
	if changes == "" && r.ExitCode != 0 {
		return ""
	}
	return fmt.Sprintf("%s; took %s", cmp.Or(changes, "nothing committed"), formatDuration(result.Seconds(r.FinishedAt.Sub(r.StartedAt))))
}

// claimTotal sums up how a run has used the claim on all tables. It returns "" for a run without a claim, and for a dry run.
func claimTotal(r result.Run) string {
	if r.ClaimMode == "" || r.ClaimMode == "none" {
		return ""
	}

	var waited, held result.Seconds
	for _, t := range r.Tables {
		for _, s := range t.Steps {
			waited += s.ClaimWait
			held += s.ClaimHold
		}
	}
	return fmt.Sprintf("%s mode, %s, waited %s, held %s",
		r.ClaimMode, textfmt.Count(r.CountTotals().Commits, "commit"), formatDuration(waited), formatDuration(held))
}

func plannedTotal(t result.Totals, tables int) string {
	if t.Tables == 0 {
		return "no changes"
	}

	text := "would change " + countOfTotal(t.Tables, tables, "table")
	if t.FilesRead > 0 {
		outputs := textfmt.Count(t.FilesWritten, "file")
		if t.Repartitions {
			outputs = "an unknown number of files"
		}
		text += fmt.Sprintf(", read %s (%s), write %s (about %s)",
			textfmt.Count(t.FilesRead, "data file"), textfmt.Bytes(t.BytesRead), outputs, textfmt.Bytes(t.BytesWritten))
	}
	text += countClause(", expire %s", t.SnapshotsExpired, "snapshot") + countClause(", restore %s", t.FilesRestored, "file")
	if t.FilesTrashed > 0 {
		text += ", move " + textfmt.Count(t.FilesTrashed, "file") + sizeClause(t.BytesTrashed) + " to the trash"
	}
	return text + countClause(", delete %s", t.FilesDeleted, "file") + " and free " + textfmt.Bytes(t.BytesFreed)
}

// plannedLimit returns a note if the tables together plan more deletes than the run's limit.
func plannedLimit(r result.Run, t result.Totals) string {
	for _, table := range r.Tables {
		for _, s := range table.Steps {
			if clause := deleteLimitClause(s, t.FilesDeleted+t.FilesTrashed); clause != "" {
				return clause
			}
		}
	}
	return ""
}
