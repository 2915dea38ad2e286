package report

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/dustin/go-humanize/english"

	"compactor/internal/outcome"
	"compactor/internal/result"
	"compactor/internal/textfmt"
)

// total sums up the changes to all tables. It returns "" for a failed run without confirmed
// changes, because a failed commit may still have been applied.
func total(r result.Run) string {
	t := r.CountTotals()
	if r.DryRun {
		return plannedTotal(r, t) + plannedLimit(r, t)
	}

	changes := countClause(", %s dropped", int(t.Dropped.Rows), "old row") + countClause(", %s compacted", t.FilesRead, "file") +
		countClause(", the manifests of %s merged", countSteps(r, result.StepManifests, outcome.Done), "table") + countClause(", %s expired", t.SnapshotsExpired, "snapshot") +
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

// claimTotal sums up how a run has used the claim on all tables. It returns "" for a run that has not asked for one.
func claimTotal(r result.Run) string {
	if r.ClaimMode == "" || r.ClaimMode == "none" {
		return ""
	}

	var waited, held result.Seconds
	rounds := 0
	for _, t := range r.Tables {
		for _, s := range t.Steps {
			waited += s.ClaimWait
			held += s.ClaimHold
			rounds += len(s.Rounds)
		}
	}
	if rounds == 0 && waited == 0 {
		return ""
	}
	return fmt.Sprintf("%s mode, %s, waited %s, held %s",
		r.ClaimMode, textfmt.Count(r.CountTotals().Commits, "commit"), formatDuration(waited), formatDuration(held))
}

// describeCost omits the traffic of a run on local files, which has none.
func describeCost(c result.Cost) string {
	var text string
	if c.Requests > 0 {
		text = fmt.Sprintf("%s, %s downloaded, %s uploaded, ", textfmt.Count(c.Requests, "request"), textfmt.Bytes(c.Downloaded), textfmt.Bytes(c.Uploaded))
	}
	text += fmt.Sprintf("%.1fs of CPU", time.Duration(c.CPU).Seconds())
	if c.PeakMemory > 0 {
		text += ", " + textfmt.Bytes(c.PeakMemory) + " of memory"
	}
	return text
}

// countSteps counts the tables in which the named step has a status.
func countSteps(r result.Run, step string, status outcome.Status) (tables int) {
	for _, t := range r.Tables {
		if slices.ContainsFunc(t.Steps, func(s result.Step) bool { return s.Step == step && s.Status == status }) {
			tables++
		}
	}
	return tables
}

// plannedTotal lists what a dry run would do, in the order of the steps.
func plannedTotal(r result.Run, t result.Totals) string {
	if t.Tables == 0 {
		return "no changes"
	}

	var actions []string
	add := func(applies bool, format string, args ...any) {
		if applies {
			actions = append(actions, fmt.Sprintf(format, args...))
		}
	}
	addTables := func(step, format string) {
		tables := countSteps(r, step, outcome.Planned)
		add(tables > 0, format, textfmt.Count(tables, "table"))
	}

	outputs := textfmt.Count(t.FilesWritten, "file")
	if t.Repartitions {
		outputs = "an unknown number of files"
	}
	add(t.Dropped.Files > 0, "drop %s", describeDropped(t.Dropped))
	add(t.FilesRead > 0, "rewrite %s (%s) into %s (about %s)", textfmt.Count(t.FilesRead, "data file"), textfmt.Bytes(t.BytesRead), outputs, textfmt.Bytes(t.BytesWritten))
	if t.FilesRead == 0 {
		addTables(result.StepCompact, "clean up the delete files or manifests of %s")
	}
	addTables(result.StepManifests, "merge the manifests of %s")
	addTables(result.StepStatistics, "update the statistics of %s")
	add(t.SnapshotsExpired > 0, "expire %s", textfmt.Count(t.SnapshotsExpired, "snapshot"))
	add(t.FilesRestored > 0, "restore %s", textfmt.Count(t.FilesRestored, "file"))
	add(t.FilesTrashed > 0, "move %s%s to the trash", textfmt.Count(t.FilesTrashed, "file"), sizeClause(t.BytesTrashed))
	add(t.FilesDeleted > 0, "delete %s", textfmt.Count(t.FilesDeleted, "file"))
	add(t.BytesFreed > 0, "free %s", textfmt.Bytes(t.BytesFreed))
	add(len(actions) == 0, "change %s", countOfTotal(t.Tables, len(r.Tables), "table"))
	return "would " + english.WordSeries(actions, "and")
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
