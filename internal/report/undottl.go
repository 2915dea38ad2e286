package report

import (
	"fmt"

	"compactor/internal/outcome"
	"compactor/internal/result"
	"compactor/internal/textfmt"
)

func undoTTLReason(s result.Step) string {
	switch s.Code {
	case result.AlreadyUndone:
		return "the drop is already undone"
	case result.UndoPlanned:
		return "would restore up to " + describeRestored(s.UndoTTL)
	case result.Undone:
		return "restored " + describeRestored(s.UndoTTL)
	default:
		return ""
	}
}

func describeRestored(u *result.UndoTTL) string {
	return fmt.Sprintf("%s in %s from %s (%s)", textfmt.Count(u.Rows, "row"), textfmt.Count(u.Partitions, "partition"),
		textfmt.Count(u.Files, "dropped file"), textfmt.Bytes(u.Bytes))
}

// writeUndoTTL writes what an undo has left out, and what the operator must do after it. If the step has stopped early, its
// reason lacks the counts, so they are written here.
func writeUndoTTL(line lineFunc, s result.Step) {
	u := s.UndoTTL
	if u == nil {
		return
	}
	if u.FilesDue > 0 && (u.Files > 0 || s.Status == outcome.NothingToDo) {
		line("left out", "%s that the ttl policy would drop again", textfmt.Count(u.FilesDue, "file"))
	}
	if u.Files == 0 {
		return
	}

	if commits, _ := s.Committed(); s.Code == result.Interrupted && commits > 0 {
		line("restored", "%s", describeRestored(u))
	} else if s.Code == result.Interrupted {
		line("planned", "up to %s", describeRestored(u))
	}
	list := func(ids []int64) string {
		return textfmt.Noun(len(ids), "snapshot") + " " + textfmt.JoinTruncated(textfmt.Numbers(ids))
	}
	line("drop", "%s", list(u.Drops))
	if len(u.LaterDeletes) > 0 {
		line("warning", "%s deleted or updated rows after the drop; restored rows that they would have changed are back as they were, except after an upsert", list(u.LaterDeletes))
	}
	if len(u.LaterAdditions) > 0 {
		line("warning", "%s added rows to the dropped partitions; check them for duplicates", list(u.LaterAdditions))
	}
	line("then", "repeat every erasure, delete and update since the drop; one that matched no row has left no commit")
}
