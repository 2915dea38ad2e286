package report

import (
	"fmt"

	"compactor/internal/result"
	"compactor/internal/textfmt"
)

func ttlReason(s result.Step) string {
	t := s.TTL
	switch s.Code {
	case result.NoOldPartitions:
		if t.OldestPartition.IsZero() {
			return "nothing to drop"
		}
		return "nothing to drop; the oldest partition is " + textfmt.Time(t.OldestPartition)
	case result.DropPlanned:
		return "would drop " + describeDrop(t)
	case result.PartitionsDropped:
		reason := "dropped " + describeDrop(t)
		if s.Limits.Rounds > 0 {
			reason += fmt.Sprintf("; the rest is left for the next run (claim.max_rounds is %d)", s.Limits.Rounds)
		}
		return reason
	default:
		return ""
	}
}

func describeDrop(t *result.TTL) string {
	return fmt.Sprintf("%s with %s before %s", describeDropped(t.Dropped), t.Column, textfmt.Time(t.DroppedBefore))
}

func describeDropped(d result.Dropped) string {
	return fmt.Sprintf("%s (%s, %s)", textfmt.Count(d.Partitions, "partition"), textfmt.Count(d.Rows, "row"), textfmt.Bytes(d.Bytes))
}

// ttlNotes describes the files that stay whatever their age. t may be nil.
func ttlNotes(t *result.TTL) (notes []string) {
	add := func(files int, format string) {
		if files > 0 {
			notes = append(notes, countClause(format, files, "data file"))
		}
	}
	if t != nil {
		add(t.Unpartitioned, "ttl keeps %s of a partition spec without the time column; compact --rewrite-all moves files to the current spec")
		add(t.Unwritable, "ttl keeps %s of a partition spec for which compactor cannot write manifests")
		add(t.Contradicted, "ttl keeps %s in old partitions, because the column's upper bound is not before the cutoff")
	}
	return notes
}

// writeDropped says how dropped rows can be recovered. It also does after a step has stopped early,
// whose reason then lacks the counts.
func writeDropped(line lineFunc, s result.Step) {
	t := s.TTL
	if t == nil || t.LastSnapshot == nil {
		return
	}
	if s.Code == result.Interrupted {
		line("dropped", "%s", describeDrop(t))
	}
	if t.RemovesLastRows {
		line("warning", "the table has no current row")
	}
	if t.UndoCommand == "" {
		line("before", "snapshot %d is the last that has these rows", *t.LastSnapshot)
		return
	}
	line("before", "snapshot %d is the last that has these rows; to get them back, correct the policy first", *t.LastSnapshot)
	line("undo", "%s", t.UndoCommand)
}

func writeTTL(line lineFunc, s result.Step) {
	line("files", "%s", textfmt.Count(s.TTL.Files, "data file")+countClause(" and %s", s.DeletesRemoved, "deletion vector"))
	if len(s.Rounds) > 0 {
		line("snapshot", "%s -> %s", formatSnapshotID(s.SnapshotBefore), formatSnapshotID(s.SnapshotAfter))
		writeClaim(line, s)
	}
}
