package maintenance

import (
	"cmp"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/dustin/go-humanize"

	"compactor/internal/iceberg/tablename"
	"compactor/internal/outcome"
	"compactor/internal/redact"
	"compactor/internal/textfmt"
)

// TextOptions controls the human-readable form of a report.
type TextOptions struct {
	Verbose bool // include engine counters, snapshot IDs and claim timings
	Width   int  // wrap lines at this many columns; 0 disables wrapping
}

// WriteText calls [Report.Render] with the default options.
func (r Report) WriteText(w io.Writer) error { return r.Render(w, TextOptions{}) }

// Render writes one line per step of each table, followed by a total. Skipped and failed files are
// always listed, and so is the plan of a dry run. Among several tables, an idle table gets a single line.
func (r Report) Render(w io.Writer, opts TextOptions) error {
	var blocks []string
	var idle strings.Builder
	for _, t := range r.Tables {
		if len(r.Tables) > 1 && !opts.Verbose && isIdle(t) {
			idle.WriteString(formatIdleTable(t, opts.Width))
		} else {
			blocks = append(blocks, formatTable(t, opts))
		}
	}
	if idle.Len() > 0 {
		blocks = append(blocks, idle.String())
	}
	if len(r.Tables) > 1 {
		blocks = append(blocks, formatTableSummary(r.Tables, opts.Width))
	}
	if left := r.CountWorkLeft().String(); left != "" {
		blocks = append(blocks, hangingIndent("Left for the next run: ", left, opts.Width))
	}
	if total := r.total(); total != "" {
		blocks = append(blocks, hangingIndent("Total: ", total, opts.Width))
	}

	if _, err := io.WriteString(w, strings.Join(blocks, "\n")); err != nil {
		return fmt.Errorf("write report: %w", err)
	}
	return nil
}

// lineFunc adds a labeled line to a table's report.
type lineFunc func(label, format string, args ...any)

// hangingIndent returns prefix followed by s, with continuation lines aligned after the prefix.
func hangingIndent(prefix, s string, width int) string {
	// Redact first, because a line break could split a secret.
	lines := textfmt.Wrap(tablename.EscapeAndJoinLines(redact.String(s)), width-len(prefix))
	return prefix + strings.Join(lines, "\n"+strings.Repeat(" ", len(prefix))) + "\n"
}

// isIdle reports whether a table had nothing to do and nothing that needs attention.
func isIdle(t TableReport) bool {
	idle := t.Status == outcome.NothingToDo && len(t.Steps) > 0
	for _, s := range t.Steps {
		writeProblems(func(string, string, ...any) { idle = false }, s)
		if s.Repair != nil || s.Expire != nil && s.Expire.Skipped != "" {
			return false
		}
	}
	return idle
}

// formatIdleTable includes the reason if all steps have the same, as in a disabled table.
func formatIdleTable(t TableReport, width int) string {
	summary := stepSummary(t.Steps[0])
	if slices.ContainsFunc(t.Steps, func(s StepReport) bool { return s.Reason != t.Steps[0].Reason }) {
		summary = "nothing to do"
	}
	return hangingIndent(t.Table+"  ", summary, width)
}

// briefReason returns the step's reason without the error of its first failure, which is listed separately.
func (s StepReport) briefReason() string {
	if len(s.Failed) == 0 {
		return s.Reason
	}
	return strings.TrimSuffix(s.Reason, ": "+s.Failed[0].Reason)
}

func formatTable(t TableReport, opts TextOptions) string {
	var labels, values []string
	labelWidth := 0
	line := func(label, format string, args ...any) {
		labels, values = append(labels, label), append(values, fmt.Sprintf(format, args...))
		labelWidth = max(labelWidth, len(label))
	}
	detail := func(label, format string, args ...any) { line("  "+label, format, args...) }

	for _, s := range t.Steps {
		line(s.Step, "%s", stepSummary(s))
		if s.Branch != "" {
			detail("branch", "%s", s.Branch)
		}
		// The summary of a manifest merge already states its plan.
		if opts.Verbose || s.Status == outcome.Planned && s.Manifests == nil {
			writeDetails(detail, s)
		}
		if opts.Verbose && s.Plan != nil {
			detail("snapshot", "%d", s.Plan.SnapshotID)
		}
		writeRepair(detail, s, opts.Verbose)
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
func stepSummary(s StepReport) string {
	switch s.Status {
	case outcome.Done:
		return doneSummary(s)
	case outcome.Planned:
		return s.Reason
	case outcome.NothingToDo:
		if strings.HasPrefix(s.Reason, "no") || strings.Contains(s.Reason, "disabled") {
			return s.Reason
		}
		return "nothing to do: " + s.Reason
	default:
		return fmt.Sprintf("%s: %s", s.Status, s.briefReason())
	}
}

// doneSummary describes a successful step. A compaction is described by its effect on data files.
func doneSummary(s StepReport) string {
	c := s.Rewritten
	if c.FilesIn == 0 {
		return s.Reason
	}

	summary := fmt.Sprintf("rewrote %s (%s) into %s (%s)",
		textfmt.Count(c.FilesIn, "file"), formatBytes(c.BytesIn), textfmt.Count(c.FilesOut, "file"), formatBytes(c.BytesOut))

	// The reason adds information only if work remains, manifests were repaired or deletes were converted.
	_, committedGroups := s.committedTotals()
	if committedGroups < s.Groups || s.GroupsLeft > 0 || s.ManifestsRepaired > 0 || s.DeletesConverted > 0 {
		summary += "; " + s.Reason
	}
	return summary
}

// total sums up the changes to all tables. It returns "" for a failed run without confirmed
// changes, because a failed commit may still have been applied.
func (r Report) total() string {
	if r.DryRun {
		return "no changes (dry run)"
	}

	var rewritten, expired, deleted, commits int
	for _, t := range r.Tables {
		for _, s := range t.Steps {
			committed, _ := s.committedTotals()
			commits += committed
			rewritten += s.Rewritten.FilesIn
			if s.Expire != nil {
				deleted += s.Expire.Files.Deleted
				if committed > 0 {
					expired += len(s.Expire.Snapshots)
				}
			}
			if s.Orphans != nil {
				deleted += s.Orphans.Deleted
			}
		}
	}

	var parts []string
	add := func(n int, noun, verb string) {
		if n > 0 {
			parts = append(parts, textfmt.Count(n, noun)+" "+verb)
		}
	}
	add(rewritten, "file", "compacted")
	add(expired, "snapshot", "expired")
	add(deleted, "file", "deleted")
	if len(parts) == 0 {
		add(commits, "commit", "made")
	}
	if len(parts) == 0 && r.ExitCode != 0 {
		return ""
	}
	return fmt.Sprintf("%s (%s)", cmp.Or(strings.Join(parts, ", "), "nothing committed"), formatDuration(Seconds(r.FinishedAt.Sub(r.StartedAt))))
}

// writeDetails writes a step's plan, counters and IDs.
func writeDetails(line lineFunc, s StepReport) {
	switch {
	case s.Expire != nil:
		writeExpire(line, s)
	case s.Manifests != nil:
		writeManifests(line, s)
	case s.Statistics != nil:
		writeStatistics(line, s)
	case s.Orphans != nil:
		writeOrphans(line, s.Orphans)
	case s.Step == StepCompact, s.Step == StepPublish:
		writeCompact(line, s)
	}
}

// writeProblems lists everything that a step skipped, retained or failed to process.
func writeProblems(line lineFunc, s StepReport) {
	// A step that was skipped entirely uses its first skipped entry as its reason.
	if len(s.Skipped) != 1 || s.Skipped[0].String() != s.Reason {
		writeSkips(line, "skipped", s.Skipped)
	}
	writeSkips(line, "failed", s.Failed)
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
			line("retained", "%s until %s for %s", textfmt.Count(stream.Snapshots, "snapshot"), stream.Until.Format(time.RFC3339), stream)
		}
		for _, failure := range e.Files.Failures {
			line("failed", "%s", failure)
		}
	}
}

func writeSkips(line lineFunc, label string, list []Skip) {
	for _, r := range list {
		line(label, "%s", r)
	}
}

func writeCompact(line lineFunc, s StepReport) {
	if s.Plan == nil && s.Before.Files == 0 {
		return // The step ended before planning.
	}

	line("before", "%s, %s, %s", textfmt.Count(s.Before.Files, "file"), formatBytes(s.Before.Bytes), textfmt.Count(s.Before.Rows, "row"))
	if s.Before.PrunedFiles > 0 {
		line("pruned", "%s in other partitions", textfmt.Count(s.Before.PrunedFiles, "more file"))
	}
	if s.SortedBy != "" && (s.Plan != nil || s.Rewritten.FilesIn > 0) {
		line("sorted by", "%s", s.SortedBy)
		for _, note := range s.SortNotes {
			line("note", "%s", note)
		}
		for _, d := range s.OverlapBefore {
			line("overlap before", "%s", d)
		}
		for _, d := range s.OverlapAfter {
			line("overlap after", "%s", d)
		}
	}

	if s.Rewritten.FilesIn > 0 {
		c := s.Rewritten
		if !strings.Contains(stepSummary(s), s.Reason) {
			line("groups", "%s", s.Reason)
		}
		if s.Status != outcome.Done {
			line("rewritten", "%s, %s -> %s, %s", textfmt.Count(c.FilesIn, "file"), formatBytes(c.BytesIn),
				textfmt.Count(c.FilesOut, "file"), formatBytes(c.BytesOut))
		}
		line("rows", "%s in - %s deleted = %s out%s", humanize.Comma(c.RowsIn), humanize.Comma(c.RowsDeleted),
			humanize.Comma(c.RowsOut), formatVerification(c))
		for _, u := range s.Engines {
			line("engine", "%s", formatEngine(u))
		}
		line("snapshot", "%s -> %s", formatSnapshotID(s.SnapshotBefore), formatSnapshotID(s.SnapshotAfter))
		writeClaim(line, s)
	}
	writePlan(line, s.Plan)
}

// formatEngine lists an engine's nonzero counters, or the reason why splicing was not possible.
func formatEngine(u EngineStats) string {
	parts := []string{u.Engine, textfmt.Count(u.Groups, "group")}
	if u.Reason != "" {
		parts = append(parts, "not spliced: "+u.Reason)
	}

	addCount := func(n int64, noun, verb string) {
		if n > 0 {
			parts = append(parts, textfmt.Count(n, noun)+" "+verb)
		}
	}
	addCount(u.PagesMoved, "page", "moved")
	addCount(u.PagesRecompressed, "page", "recompressed")
	addCount(u.PagesEncoded, "page", "encoded")
	addCount(u.ChunksConverted, "column chunk", "converted")

	addBytes := func(n int64, verb string) {
		if n > 0 {
			parts = append(parts, formatBytes(n)+" "+verb)
		}
	}
	addBytes(u.BytesMoved, "moved")
	addBytes(u.BytesEncoded, "encoded")
	addBytes(u.BytesCopied, "copied server-side")

	for _, reason := range slices.Sorted(maps.Keys(u.NotCopied)) {
		parts = append(parts, "no server-side copy: "+reason)
	}
	return strings.Join(parts, ", ")
}

func writePlan(line lineFunc, p *PlanReport) {
	if p == nil {
		return
	}
	line("plan", "%s in about %s", textfmt.Count(p.Total.Groups, "group"), textfmt.Count(p.EstimatedRounds, "round"))
	for i, g := range p.Groups {
		line(fmt.Sprintf("group %d", i+1), "%s: %s, %s, %s -> %s", cmp.Or(g.Partition, "unpartitioned"),
			textfmt.Count(len(g.Files), "file"), formatBytes(g.Bytes), textfmt.Count(g.Rows, "row"), textfmt.Count(g.Outputs, "file"))
	}
	if omitted := p.Total.Groups - len(p.Groups); omitted > 0 {
		line("not listed", "%s", textfmt.Count(omitted, "group"))
	}
}

func writeClaim(line lineFunc, s StepReport) {
	line("claim", "%s, waited %s, held %s, longest %s", textfmt.Count(len(s.Rounds), "round"),
		formatDuration(s.ClaimWait), formatDuration(s.ClaimHold), formatDuration(s.LongestHold))
	line("took", "%s", formatDuration(s.Duration))
}

// maxListLines limits the length of lists in the text report. The JSON report is complete.
const maxListLines = 20

func writeExpire(line lineFunc, s StepReport) {
	e := s.Expire
	verb := "expires"
	if committed, _ := s.committedTotals(); committed > 0 {
		verb = "expired"
	}

	for i, snap := range e.Snapshots {
		if i == maxListLines {
			line("", "and %d more", len(e.Snapshots)-maxListLines)
			break
		}
		line(verb, "snapshot %d (%s, %s)", snap.ID, snap.Committed.Format(time.RFC3339), snap.Operation)
	}
	for _, ref := range e.Refs {
		line(verb, "ref %s", ref)
	}
	if len(e.Schemas)+len(e.Specs) > 0 {
		line(verb, "%s, %s", textfmt.Count(len(e.Schemas), "schema"), textfmt.Count(len(e.Specs), "partition spec"))
	}

	if e.Resumed > 0 {
		line("resumed", "file cleanup for %s that an earlier run expired", textfmt.Count(e.Resumed, "snapshot"))
	}
	if f := e.Files; f.Planned > 0 {
		line("files", "%s unreachable: %s", humanize.Comma(int64(f.Planned)), formatFileKinds(f))
		if s.Status != outcome.Planned {
			line("deleted", "%d (%d failed, %d deferred)", f.Deleted, f.Failed, f.Left)
		}
	}
	if f := e.Files; f.Outside > 0 {
		line("kept", "%s outside the table's locations", textfmt.Count(f.Outside, "file"))
		for _, p := range f.OutsidePaths[:min(maxListLines, len(f.OutsidePaths))] {
			line("", "%s", p)
		}
	}
	if len(s.Rounds) > 0 {
		writeClaim(line, s)
	}
}

// formatFileKinds lists the nonzero counts of unreachable files by kind.
func formatFileKinds(f FileSweep) string {
	var parts []string
	add := func(n int, noun string) {
		if n > 0 {
			parts = append(parts, textfmt.Count(n, noun))
		}
	}
	add(f.ContentFiles, "data or delete file")
	add(f.Manifests, "manifest")
	add(f.ManifestLists, "manifest list")
	add(f.Statistics, "statistics file")
	return strings.Join(parts, ", ")
}

func writeManifests(line lineFunc, s StepReport) {
	m := s.Manifests
	line("manifests", "%d -> %d", m.Before, m.After)
	for _, g := range m.Groups {
		line("group", "spec %d, %s: %s, %s -> about %d", g.SpecID, g.Content, textfmt.Count(len(g.Manifests), "manifest"), formatBytes(g.Bytes), g.Expected)
	}
	if len(s.Rounds) > 0 {
		line("snapshot", "%s -> %s", formatSnapshotID(s.SnapshotBefore), formatSnapshotID(s.SnapshotAfter))
		writeClaim(line, s)
	}
}

func writeStatistics(line lineFunc, s StepReport) {
	for i, c := range s.Statistics.Columns {
		if i == maxListLines {
			line("", "and %d more", len(s.Statistics.Columns)-maxListLines)
			break
		}
		if c.Distinct != nil {
			line("distinct values", "%s: %s", c.Name, humanize.Comma(*c.Distinct))
		}
	}
	if s.Statistics.Partitions > 0 {
		line("partitions", "%s, in %s", humanize.Comma(int64(s.Statistics.Partitions)), s.Statistics.PartitionPath)
	}
	if len(s.Rounds) > 0 {
		writeClaim(line, s)
	}
}

func writeOrphans(line lineFunc, r *OrphanReport) {
	n := func(i int) string { return humanize.Comma(int64(i)) }
	for _, root := range r.Roots {
		line("listed", "%s", root)
	}
	for _, root := range r.Unlisted {
		line("not listed", "%s", root)
	}
	line("files", "%s, %s; %s referenced", n(r.Listed), formatBytes(r.ListedBytes), n(r.Referenced))
	k := r.Kept
	line("kept", "%s too recent, %s of unknown age, %s hidden, %s metadata, %s in other tables, %s with an ambiguous path",
		n(k.TooRecent), n(k.UnknownAge), n(k.Hidden), n(k.Metadata), n(k.OtherTables), n(k.AmbiguousPaths))
	line("orphans", "%s, %s", n(r.Found), formatBytes(r.FoundBytes))
	if r.Deleted+r.Failed+r.Left+r.NewlyReferenced > 0 {
		line("deleted", "%s, %s; %s failed, %s deferred, %s newly referenced", n(r.Deleted), formatBytes(r.Bytes), n(r.Failed), n(r.Left), n(r.NewlyReferenced))
	}
	for _, f := range r.Files {
		line("orphan", "%s (%s, %s)", f.Path, formatBytes(f.Bytes), f.Modified.Format(time.RFC3339))
	}
	if len(r.Files) == maxPathsShown && r.Found > maxPathsShown {
		line("", "and %s more, which the debug log lists", n(r.Found-maxPathsShown))
	}
}

func formatVerification(c Change) string {
	if c.RowCountVerified {
		return ", verified"
	}
	return ", verified by re-reading (equality deletes)"
}

func formatBytes(n int64) string      { return humanize.IBytes(uint64(max(n, 0))) }
func formatDuration(s Seconds) string { return time.Duration(s).Round(time.Millisecond).String() }

func formatSnapshotID(id *int64) string {
	if id == nil {
		return "none"
	}
	return fmt.Sprint(*id)
}

// statusReason returns the reason for the table's status.
func (t *TableReport) statusReason() string {
	for _, s := range t.Steps {
		if s.Status == t.Status && !s.isNotApplicable() {
			return s.Step + ": " + s.briefReason()
		}
	}
	return cmp.Or(t.Error, t.Reason)
}

// formatTableSummary counts the tables by status and lists the tables that need attention, most
// severe first, each with its exit code.
func formatTableSummary(tables []TableReport, width int) string {
	counts := map[outcome.Status]int{}
	var unfinished []TableReport
	for _, t := range tables {
		counts[t.Status]++
		if t.ExitCode != 0 || t.Status == outcome.Deferred {
			unfinished = append(unfinished, t)
		}
	}
	slices.SortStableFunc(unfinished, func(a, b TableReport) int { return outcome.Compare(a.Status, b.Status) })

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

	var b strings.Builder
	b.WriteString(hangingIndent(textfmt.Count(len(tables), "table")+": ", strings.Join(parts, ", "), width))
	for _, t := range unfinished {
		entry := fmt.Sprintf("%s (exit code %d): %s", t.Table, t.ExitCode, t.statusReason())
		b.WriteString(hangingIndent(fmt.Sprintf("  %-9s  ", t.Status), entry, width))
	}
	return b.String()
}
