// Package report turns structured results into text: the reason of each step, and the report of a run.
package report

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"compactor/internal/outcome"
	"compactor/internal/planner"
	"compactor/internal/redact"
	"compactor/internal/result"
	"compactor/internal/tablename"
	"compactor/internal/textfmt"
)

// TextOptions controls the human-readable form of a report.
type TextOptions struct {
	Verbose bool // include page counters, snapshot IDs and claim timings
	Quiet   bool // omit the tables that need no attention
	Width   int  // wrap lines at this many columns; 0 disables wrapping
}

// Write writes one line per step of each table, followed by a total, its cost and the use of the claim. Skipped and failed
// files are always listed, and so is the plan of a dry run on one table. Among several tables, idle and disabled steps
// are omitted, uneventful tables are only counted, and a note or a cause of failure that tables share
// appears once.
func Write(w io.Writer, r result.Run, opts TextOptions) error {
	// The report of a dry run or a listing is the purpose of the command.
	opts.Quiet = opts.Quiet && !r.DryRun && !slices.ContainsFunc(r.Tables, listsTrash)
	if opts.Quiet && r.ExitCode == 0 {
		return nil
	}

	blocks := formatTables(r.Tables, opts)
	if bytes := reclaimableByFlag(r); bytes > 0 && len(r.Tables) > 1 && !opts.Quiet {
		advice := "at least " + textfmt.Bytes(bytes) + ", with run --expire"
		blocks = append(blocks, hangingIndent("Reclaimable: ", advice, opts.Width))
	}
	if hasDependentPlans(r) {
		blocks = append(blocks, hangingIndent("Note: ", "the plan may change once a table's earlier steps have run", opts.Width))
	}

	var backlog string
	left := r.CountWorkLeft()
	if text := describeWorkLeft(left); text != "" {
		backlog = hangingIndent("Left for the next run: ", text, opts.Width)
	}
	if text := describeBehind(left.Behind); text != "" && (len(r.Tables) > 1 || backlog == "") {
		backlog += hangingIndent("Behind: ", text, opts.Width)
	}
	if backlog != "" {
		blocks = append(blocks, backlog)
	}

	var closing string
	if total := total(r); total != "" {
		closing = hangingIndent("Total: ", total, opts.Width)
	}
	if closing != "" && !r.DryRun && r.Cost != (result.Cost{}) {
		closing += hangingIndent("Cost: ", describeCost(r.Cost), opts.Width)
	}
	if claim := claimTotal(r); claim != "" {
		closing += hangingIndent("Claim: ", claim, opts.Width)
	}
	if closing != "" {
		blocks = append(blocks, closing)
	}

	if _, err := io.WriteString(w, strings.Join(blocks, "\n")); err != nil {
		return fmt.Errorf("write report: %w", err)
	}
	return nil
}

// listsTrash reports whether a step lists the trash, or the snapshots that restoring their files has not brought back.
func listsTrash(t result.Table) bool {
	return slices.ContainsFunc(t.Steps, func(s result.Step) bool {
		return s.Code == result.TrashListed || (s.Restore != nil && len(s.Restore.Expirations) > 0)
	})
}

// formatTables returns the paragraphs that describe the tables.
func formatTables(all []result.Table, opts TextOptions) (blocks []string) {
	switch len(all) {
	case 0:
		return nil
	case 1:
		return []string{formatTable(all[0], opts, true)}
	}

	shown := slices.DeleteFunc(slices.Clone(all), func(t result.Table) bool { return opts.Quiet && t.ExitCode == 0 })
	groups := slices.Collect(slices.Chunk(shown, 1))
	var remarks []remark
	if !opts.Verbose {
		shown, remarks = extractRemarks(shown)
		groups = groupBy(slices.DeleteFunc(shown, isUneventful), failureKeyOf)
	}

	for _, group := range groups {
		if len(group) == 1 { // Otherwise the summary describes the failure.
			blocks = append(blocks, formatTable(group[0], opts, false))
		}
	}
	if len(remarks) > 0 {
		blocks = append(blocks, formatRemarks(remarks, opts.Width))
	}
	return append(blocks, formatTableCounts(all, opts.Width)+formatUnfinished(groups, opts.Width))
}

// lineFunc adds a labeled line to a table's report.
type lineFunc func(label, format string, args ...any)

// hangingIndent returns prefix followed by s, with continuation lines aligned after the prefix.
func hangingIndent(prefix, s string, width int) string {
	// Redact first, because a line break could split a secret.
	lines := textfmt.Wrap(tablename.EscapeAndJoinLines(redact.String(s)), width-len(prefix))
	return prefix + strings.Join(lines, "\n"+strings.Repeat(" ", len(prefix))) + "\n"
}

// isUneventful reports whether a table is unchanged and needs no attention: it had no work, or the run ended first.
func isUneventful(t result.Table) bool {
	if len(t.Steps) == 0 && t.Status == outcome.Stopped {
		return true
	}
	return t.ExitCode == 0 && !slices.ContainsFunc(t.Steps, isNotable)
}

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

func formatTable(t result.Table, opts TextOptions, isOnlyTable bool) string {
	var labels, values []string
	labelWidth := 0
	line := func(label, format string, args ...any) {
		labels = append(labels, label)
		values = append(values, fmt.Sprintf(format, args...))
		labelWidth = max(labelWidth, len(label))
	}
	detail := func(label, format string, args ...any) { line("  "+label, format, args...) }

	for _, s := range t.Steps {
		if isIdle := s.Status == outcome.NothingToDo && !isNotable(s); isIdle && !isOnlyTable && !opts.Verbose {
			continue
		}
		line(s.Step, "%s", stepSummary(s))
		if s.Branch != "" {
			detail("branch", "%s", s.Branch)
		}
		for _, name := range s.MovedBranches {
			detail("branch", "%s moves with main, so that it can still be published", name)
		}
		// The summary of a manifest merge already states its plan.
		showsPlan := isOnlyTable && s.Status == outcome.Planned && s.Manifests == nil
		if opts.Verbose || showsPlan {
			writeDetails(detail, s)
		}
		if opts.Verbose && s.Plan != nil {
			detail("snapshot", "%d", s.Plan.SnapshotID)
		}
		if s.Expire != nil && s.Expire.PreviousMetadata != "" {
			detail("before", "metadata file %s", s.Expire.PreviousMetadata)
		}
		writeDropped(detail, s)
		writeRepair(detail, s, opts.Verbose)
		writeRestore(detail, s.Restore, opts.Verbose)
		writeUndoTTL(detail, s)
		writeProblems(detail, s)
	}
	if t.Error != "" {
		line("error", "%s", t.Error)
	}
	if t.Reason != "" {
		line("deferred", "%s", t.Reason)
	}

	var b strings.Builder
	b.WriteString(t.Table + "\n")
	for i, label := range labels {
		width := opts.Width
		if strings.TrimSpace(label) == commandLabel {
			width = 0
		}
		b.WriteString(hangingIndent(fmt.Sprintf("  %-*s  ", labelWidth, label), values[i], width))
	}
	return b.String()
}

// stepSummary describes a step in one line. The status is omitted if the reason implies it.
func stepSummary(s result.Step) string {
	switch s.Status {
	case outcome.Done:
		return doneSummary(s)
	case outcome.Planned:
		return s.Reason
	case outcome.NothingToDo:
		if impliesNoWork(s) {
			return s.Reason
		}
		return "nothing to do: " + s.Reason
	default:
		prefix := string(s.Status) + ": " // The reason of a stopped step already has it.
		return prefix + strings.TrimPrefix(briefReason(s), prefix)
	}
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
		line("note", "%s", note)
	}
	for _, path := range s.KeptFiles {
		line("kept", "%s", path)
	}

	if s.Orphans != nil {
		writeSkips(line, "skipped", s.Orphans.Skipped)
	}
	if e := s.Expire; e != nil {
		for _, stream := range e.Streams[:min(maxListLines, len(e.Streams))] {
			until := stream.Until.Format(time.RFC3339)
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

// maxListLines limits the length of lists in the text report. The JSON report is complete.
const maxListLines = 20

func formatDuration(s result.Seconds) string {
	return time.Duration(s).Round(time.Millisecond).String()
}

func formatSnapshotID(id *int64) string {
	if id == nil {
		return "none"
	}
	return fmt.Sprint(*id)
}

// statusReason returns the reason for the table's status.
func statusReason(t result.Table) string {
	for _, s := range t.Steps {
		if s.Status == t.Status && !s.IsNotApplicable() {
			return s.Step + ": " + briefReason(s)
		}
	}
	return cmp.Or(t.Error, t.Reason)
}

// formatTableCounts counts the tables by status.
func formatTableCounts(tables []result.Table, width int) string {
	counts := map[outcome.Status]int{}
	var disabled []string // the first step of each table that disables it
	for _, t := range tables {
		counts[t.Status]++
		if len(t.Steps) > 0 && t.Steps[0].IsDisabled() {
			disabled = append(disabled, t.Steps[0].Step)
		}
	}

	var parts []string
	for _, s := range slices.Backward(outcome.Statuses()) {
		label := string(s)
		if s == outcome.NothingToDo {
			label = "with nothing to do"
		}
		if counts[s] > 0 {
			parts = append(parts, fmt.Sprintf("%d %s", counts[s], label))
		}
	}
	text := strings.Join(parts, ", ")
	if len(disabled) > 0 {
		text += fmt.Sprintf(" (%s is disabled for %d)", disabled[0], len(disabled))
	}
	return hangingIndent(textfmt.Count(len(tables), "table")+": ", text, width)
}

// formatUnfinished lists the tables that need attention, most severe first, each with its exit code.
// The tables of a group failed for the same cause.
func formatUnfinished(groups [][]result.Table, width int) string {
	bySeverity := func(a, b []result.Table) int { return outcome.Compare(a[0].Status, b[0].Status) }

	var b strings.Builder
	for _, group := range slices.SortedStableFunc(slices.Values(groups), bySeverity) {
		t := group[0]
		if t.ExitCode == 0 && t.Status != outcome.Deferred {
			continue
		}

		label := fmt.Sprintf("  %-9s  ", t.Status)
		b.WriteString(hangingIndent(label, fmt.Sprintf("%s (exit code %d): %s", t.Table, t.ExitCode, statusReason(t)), width))
		if len(group) > 1 {
			b.WriteString(hangingIndent(label, sameCause(group[1:], func(t result.Table) string { return t.Table }), width))
		}
	}
	return b.String()
}
