package report

import (
	"fmt"
	"strings"
	"time"

	"compactor/internal/outcome"
	"compactor/internal/planner"
	"compactor/internal/report/layout"
	"compactor/internal/result"
	"compactor/internal/textfmt"
)

// isNotable reports whether a step is a reason to list its table.
func isNotable(s result.Step) bool {
	hadWork := s.Status != outcome.NothingToDo && !s.IsNotApplicable()
	return hadWork || hasProblems(s) || s.Code == result.TableDropped
}

// hasProblems reports whether a step has more to show than its status.
func hasProblems(s result.Step) bool {
	found := s.Repair != nil || (s.Expire != nil && s.Expire.Skipped != "")
	writeProblems(func(string, string, ...any) { found = true }, s)
	return found
}

// briefReason returns the step's reason without the error of its first failure, which is listed separately.
func briefReason(s result.Step) string {
	if len(s.Failed) == 0 {
		return s.Reason
	}
	return strings.TrimSuffix(s.Reason, ": "+s.Failed[0].Reason)
}

// stepRows describes the steps of a table. The reasons of idle steps appear only if it is the only table, and has not failed.
func stepRows(t result.Table, o layout.Options, isOnlyTable bool) (rows layout.Rows) {
	detail := detailsOf(&rows)
	showsIdleSteps := o.Verbose || (isOnlyTable && t.ExitCode == 0)
	hasSaidCause := false
	for _, s := range t.Steps {
		if s.Status == outcome.NothingToDo && !isNotable(s) && !showsIdleSteps {
			continue
		}
		if t.Cause != "" && s.Status == outcome.Failed && !o.Verbose {
			if hasSaidCause {
				s.Reason = "for the same cause"
			}
			hasSaidCause = true
		}
		rows = append(rows, stepRow(s, t.ExitCode != 0))
		if s.Branch != "" {
			detail("branch", "%s", s.Branch)
		}
		for _, name := range s.MovedBranches {
			detail("branch", "%s moves with main, so that it can still be published", name)
		}

		// The dry run of a single step shows its plan, which the summary of a manifest merge already states.
		showsPlan := isOnlyTable && len(t.Steps) == 1 && s.Status == outcome.Planned && s.Manifests == nil
		if o.Verbose || showsPlan {
			writeDetails(detail, s)
		}
		if o.Verbose && s.Plan != nil {
			writeGroups(detail, s.Plan)
		}
		if s.Expire != nil && s.Expire.PreviousMetadata != "" {
			detail("before", "metadata file %s", s.Expire.PreviousMetadata)
		}
		writeDropped(detail, s)
		writeRepair(detail, s, o.Verbose)
		writeRestore(detail, s.Restore, o.Verbose)
		writeUndoTTL(detail, s)
		writeProblems(detail, s)
	}

	if t.Error != "" {
		rows = append(rows, layout.Row{Label: "error", Text: t.Error, Tone: layout.Act})
	}
	if t.Reason != "" {
		rows = append(rows, layout.Row{Label: "deferred", Text: t.Reason, Tone: layout.Due})
	}
	return rows
}

// stepRow describes a step in one line. The status is omitted if the reason implies it.
func stepRow(s result.Step, hasTableFailed bool) layout.Row {
	row := layout.Row{Label: s.Step, Text: s.Reason}
	switch s.Status {
	case outcome.NothingToDo:
		if !impliesNoWork(s) {
			row.Status = "nothing to do"
		}
	case outcome.Done:
		row.Text = doneSummary(s)
		row.Tone = layout.Done
	case outcome.Planned:
		row.Tone = layout.Due
	default:
		row.Status = string(s.Status)
		row.Text = strings.TrimPrefix(briefReason(s), row.Status+": ") // The reason of a stopped step already has it.
		row.Tone = layout.Due
	}

	hasFailed := hasTableFailed && row.Tone == layout.Due && outcome.Compare(s.Status, outcome.Deferred) < 0
	switch {
	case s.IsNotApplicable():
		row.Tone = layout.Plain
	case hasFailed || len(s.Overdue) > 0:
		row.Tone = layout.Act
	case s.TTL != nil && s.TTL.Files > 0:
		row.Tone = layout.Removal
	}
	return row
}

// impliesNoWork reports whether the reason of an idle step needs no status before it.
func impliesNoWork(s result.Step) bool {
	switch s.Code {
	case result.TableDisabled, result.TableReadOnly, result.StepDisabled, result.TableUnchanged, result.NothingToCompact, result.NoTasks, result.NoResults,
		result.NoOldPartitions, result.NoCountableColumns, result.NothingToExpire, result.MetadataKept,
		result.SearchNotDue, result.NoOrphans, result.RepairFinished, result.TrashListed:
		return true
	default:
		return s.Restore != nil && s.Restore.InPlace > 0
	}
}

// doneSummary describes a successful step. A compaction is described by its effect on files.
func doneSummary(s result.Step) string {
	c := s.Rewritten
	if c.FilesIn == 0 {
		return s.Reason
	}

	summary := fmt.Sprintf("rewrote %s (%s) into %s (%s)",
		textfmt.Count(c.FilesIn, "file"), textfmt.Bytes(c.BytesIn), textfmt.Count(c.FilesOut, "file"), textfmt.Bytes(c.BytesOut))

	// The reason also counts the groups and commits, which matters only if work remains.
	if _, committedGroups := s.Committed(); committedGroups < s.Groups || s.GroupsLeft > 0 {
		return summary + "; " + s.Reason
	}
	return summary + effectClauses(s)
}

// writeDetails writes a step's plan, counters and IDs.
func writeDetails(line lineFunc, s result.Step) {
	switch {
	case s.TTL != nil:
		writeTTL(line, s)
	case s.Expire != nil:
		writeExpire(line, s)
	case s.Manifests != nil:
		writeManifests(line, s)
	case s.Statistics != nil:
		writeStatistics(line, s)
	case s.Orphans != nil:
		writeOrphans(line, s.Orphans)
	case s.Step == result.StepCompact, s.Step == result.StepPublish:
		writeCompact(line, s)
	}
}

// writeProblems lists everything that a step skipped, retained or failed to process.
func writeProblems(line lineFunc, s result.Step) {
	// A step that was skipped entirely uses its first skipped entry as its reason.
	if len(s.Skipped) != 1 || s.Skipped[0].String() != s.Reason {
		writeSkips(line, "skipped", s.Skipped)
	}
	writeSkips(line, "failed", s.Failed)
	if !strings.Contains(s.Reason, s.Wait) {
		line("postponed", "%s", s.Wait)
	}
	for _, note := range s.Notes {
		// The cause of overdue rows is often the failure that the line above has stated.
		line("note", "%s", strings.TrimSuffix(note, ": "+s.Reason))
	}
	for _, path := range s.KeptFiles {
		line("kept", "%s", path)
	}

	if s.Orphans != nil {
		writeSkips(line, "skipped", s.Orphans.Skipped)
	}
	if e := s.Expire; e != nil {
		for _, stream := range e.Streams[:min(maxListLines, len(e.Streams))] {
			until := textfmt.Time(stream.Until)
			if stream.Until.IsZero() {
				until = "the next write or publish"
			}
			line("retained", "%s until %s for %s", textfmt.Count(stream.Snapshots, "snapshot"), until, stream)
		}
		for _, failure := range e.Files.Failures {
			line("failed", "%s", failure)
		}
	}
}

func writeSkips(line lineFunc, label string, list []planner.Skip) {
	for _, r := range list {
		line(label, "%s", r)
	}
}

func writeClaim(line lineFunc, s result.Step) {
	line("claim", "%s, waited %s, held %s, longest %s", textfmt.Count(len(s.Rounds), "round"),
		formatDuration(s.ClaimWait), formatDuration(s.ClaimHold), formatDuration(s.LongestHold))
	line("took", "%s", formatDuration(s.Duration))
}

func formatDuration(s result.Seconds) string {
	return time.Duration(s).Round(time.Millisecond).String()
}

func formatSnapshotID(id *int64) string {
	if id == nil {
		return "none"
	}
	return fmt.Sprint(*id)
}
