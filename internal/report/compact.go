package report

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/dustin/go-humanize"

	"compactor/internal/outcome"
	"compactor/internal/result"
	"compactor/internal/textfmt"
)

func compactReason(s result.Step, err error) string {
	d := s.Distribution
	missing := countClause("; no result was given for %s", d.MissingResults, "group")

	switch s.Code {
	case result.NothingToCompact:
		return s.Detail + heldBackClause(s)
	case result.AllFilesSkipped:
		return s.Skipped[0].String()
	case result.CompactionPlanned:
		return "would rewrite " + textfmt.Count(s.Plan.Total.Files, "data file") + sizeClause(s.Plan.Total.Bytes) + outputsClause(s.Plan.Total) +
			countClause(" and convert %s"+vectorsClause(s), s.Plan.EqualityFiles, "equality delete file") +
			countClause(" and merge or remove %s", s.Plan.DeleteFiles, "delete file") +
			countClause(" and repair %s", s.Plan.Malformed, "malformed manifest") +
			healingClause("; would first heal the lost deletes of %s by deleting ", s.Plan.Healing) + heldBackClause(s)
	case result.Compacted:
		return compactedReason(s, missing, err)
	case result.AlreadyCompacted:
		return cmp.Or(s.Detail, "another writer has already done the work") + roundLimitClause(s) + missing
	case result.NoTasks:
		return "shard 0 had no groups for this shard"
	case result.NoResults:
		return "no task results were given; any delete files are left to compactor compact"
	case result.AlreadyPublished:
		if missing == "" && d.ShardRun != "" {
			return "all results were already published; to compact again, use a run ID other than " + d.ShardRun
		}
		return "all results were already published" + missing
	case result.ShardFinished:
		return countOfTotal(d.ShardTasks-d.ShardFailures, s.Groups, "group") + " rewritten; shard 0 publishes the results"
	default:
		return ""
	}
}

func compactedReason(s result.Step, missing string, err error) string {
	commits, groups := s.Committed()
	reason := countOfTotal(groups, s.Groups, "group") + " rewritten in " + textfmt.Count(commits, "commit")
	if s.Groups == 0 && commits > 0 {
		reason = textfmt.Count(commits, "commit")
	}

	reason += effectClauses(s) + roundLimitClause(s) + missing + heldBackClause(s)
	if unfinished := len(s.Failed) + len(s.Skipped); unfinished > 0 {
		reason += fmt.Sprintf("; %d skipped or failed", unfinished)
	}

	if everythingFailed := err != nil && !errors.Is(err, outcome.ErrPartial); everythingFailed {
		reason += ": " + err.Error()
	}
	return reason
}

// effectClauses describes what a compaction has changed besides data files.
func effectClauses(s result.Step) string {
	clauses := healingClause("; lost deletes of %s healed by deleting ", s.Healed)
	clauses += countClause("; %s converted"+vectorsClause(s), s.DeletesConverted, "equality delete file")
	clauses += countClause("; %s removed", s.DeletesRemoved, "delete file")
	if s.DeletesAdded > 0 {
		clauses += fmt.Sprintf(", %d written", s.DeletesAdded)
	}
	return clauses + countClause("; %s repaired", s.ManifestsRepaired, "malformed manifest")
}

// healingClause formats the commits of h into format's %s, and appends its rows. It returns "" if h has no commits.
func healingClause(format string, h result.Healing) string {
	return countClause(format+textfmt.Count(h.Rows, "row"), h.Commits, "commit")
}

// outputsClause describes the planned outputs. Only the rows show how many partitions of a new spec they belong to.
func outputsClause(t result.GroupTotals) string {
	if t.Repartitions {
		return " into the current partition spec, with at least one file for each of their partitions"
	}
	return countClause(" into %s", t.Outputs, "file")
}

// vectorsClause names deletion vectors as the result of a conversion, because some readers do not support them.
func vectorsClause(s result.Step) string {
	if s.UsesVectors {
		return " to deletion vectors"
	}
	return ""
}

// conversionAdvice returns a note on the equality deletes that are not converted, or "".
func conversionAdvice(s result.Step) string {
	if s.EqualityPerQuery == 0 {
		return ""
	}
	return fmt.Sprintf("equality deletes are not converted yet, and slow queries: a partition has up to %s with %s; to convert them now, run compact --rewrite-deletes",
		textfmt.Count(s.EqualityPerQuery, "equality delete file"), textfmt.Count(s.KeysPerQuery, "key"))
}

func heldBackClause(s result.Step) string {
	return countClause("; %s ("+textfmt.Bytes(s.HeldBack.Bytes)+") will be merged later, once the smaller files have grown", s.HeldBack.Files, "small file")
}

func roundLimitClause(s result.Step) string {
	return countClause("; %s left for the next run (claim.max_rounds is "+strconv.Itoa(s.Limits.Rounds)+")", s.Limits.Groups, "group")
}

func writeCompact(line lineFunc, s result.Step) {
	if s.Plan == nil && s.Before.Files == 0 {
		return // The step ended before planning.
	}

	line("before", "%s, %s, %s", textfmt.Count(s.Before.Files, "file"), textfmt.Bytes(s.Before.Bytes), textfmt.Count(s.Before.Rows, "row"))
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
		if !strings.Contains(stepRow(s, false).Text, s.Reason) {
			line("groups", "%s", s.Reason)
		}
		if s.Status != outcome.Done {
			line("rewritten", "%s, %s -> %s, %s", textfmt.Count(c.FilesIn, "file"), textfmt.Bytes(c.BytesIn),
				textfmt.Count(c.FilesOut, "file"), textfmt.Bytes(c.BytesOut))
		}
		line("rows", "%s in - %s deleted = %s out, verified", humanize.Comma(c.RowsIn), humanize.Comma(c.RowsDeleted),
			humanize.Comma(c.RowsOut))
		if s.Pages != nil {
			line("pages", "%s", formatPages(*s.Pages))
		}
		line("snapshot", "%s -> %s", formatSnapshotID(s.SnapshotBefore), formatSnapshotID(s.SnapshotAfter))
		writeClaim(line, s)
	}

	p := s.Plan
	if p == nil {
		return
	}
	line("plan", "%s of files in about %s", textfmt.Count(p.Total.Groups, "group"), textfmt.Count(p.EstimatedRounds, "commit"))
	if p.IsSampled {
		line("opened", "a sample of %s; a real run may skip others that it cannot read", textfmt.Count(p.FilesOpened, "file"))
	}
}

func writeGroups(line lineFunc, p *result.Plan) {
	line("snapshot", "%d", p.SnapshotID)
	for i, g := range p.Groups {
		source, outputs := cmp.Or(g.Partition, "unpartitioned"), textfmt.Count(g.Outputs, "file")
		if g.Repartitions {
			source, outputs = fmt.Sprintf("spec %d", g.SpecID), "the partitions of the current spec"
		}
		line(fmt.Sprintf("group %d", i+1), "%s: %s, %s, %s -> %s", source,
			textfmt.Count(len(g.Files), "file"), textfmt.Bytes(g.Bytes), textfmt.Count(g.Rows, "row"), outputs)
	}
	if omitted := p.Total.Groups - len(p.Groups); omitted > 0 {
		line("not listed", "%s", textfmt.Count(omitted, "group"))
	}
}

// formatPages lists the nonzero counters.
func formatPages(u result.Pages) string {
	var parts []string
	addCount := func(n int64, noun, verb string) {
		if n > 0 {
			parts = append(parts, textfmt.Count(n, noun)+" "+verb)
		}
	}
	addCount(u.Moved, "page", "moved")
	addCount(u.Recompressed, "page", "recompressed")
	addCount(u.Encoded, "page", "encoded")
	addCount(u.ChunksConverted, "column chunk", "converted")

	addBytes := func(n int64, verb string) {
		if n > 0 {
			parts = append(parts, textfmt.Bytes(n)+" "+verb)
		}
	}
	addBytes(u.BytesMoved, "moved")
	addBytes(u.BytesEncoded, "encoded")
	addBytes(u.BytesCopied, "copied server-side")

	for _, reason := range slices.Sorted(maps.Keys(u.NotCopied)) {
		parts = append(parts, "no server-side copy: "+reason)
	}
	return cmp.Or(strings.Join(parts, ", "), "none")
}

// describeWorkLeft describes the work, or returns "" if there is none.
func describeWorkLeft(w result.WorkLeft) string {
	var parts []string
	if w.Groups > 0 {
		parts = append(parts, fmt.Sprintf("%s (%s) in %s to compact", textfmt.Count(w.Files, "file"), textfmt.Bytes(w.Bytes), textfmt.Count(w.Groups, "group")))
	}
	if w.TablesNotReached > 0 {
		parts = append(parts, textfmt.Count(w.TablesNotReached, "table")+" not reached")
	}
	return strings.Join(parts, ", ")
}

// NeverIdle returns the note about small files that stay because min_partition_idle exceeds the snapshot retention.
func NeverIdle(files int, idle, retention string) string {
	return fmt.Sprintf("%s will stay while the table is written to, because compact.min_partition_idle (%s) exceeds the snapshot retention (%s); "+
		"lower it, or use compact.where", textfmt.Count(files, "small file"), idle, retention)
}
