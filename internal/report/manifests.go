package report

import (
	"fmt"

	"compactor/internal/result"
	"compactor/internal/textfmt"
)

func manifestsReason(s result.Step) (reason string) {
	m := s.Manifests
	switch s.Code {
	case result.TooFewManifests:
		reason = fmt.Sprintf("too few small manifests to merge (%d in total)", m.Before)
		if m.Where != "" {
			reason = fmt.Sprintf("too few small manifests to merge (%d of %d may match %q)", m.Matching, m.Before, m.Where)
		}
		if m.Waiting > 0 {
			reason += fmt.Sprintf("; to eliminate %d now, run compactor manifests on the table", m.Waiting)
		}
		if m.Unwritable > 0 {
			reason += fmt.Sprintf("; %d cannot be rewritten", m.Unwritable)
		}
		return reason
	case result.MergePlanned:
		reason = fmt.Sprintf("would merge %s into about %d", textfmt.Count(m.Rewritten, "manifest"), m.Created)
		if m.Created == 0 {
			reason = "would drop " + textfmt.Count(m.Rewritten, "manifest") + " without live files"
		}
	case result.Merged:
		reason = fmt.Sprintf("%s merged into %d", textfmt.Count(m.Rewritten, "manifest"), m.Created)
		if m.Created == 0 {
			reason = textfmt.Count(m.Rewritten, "manifest") + " without live files dropped"
		}
	default:
		return ""
	}

	if m.Malformed > 0 {
		reason += fmt.Sprintf("; %d malformed: %s", m.Malformed, s.Detail)
	}
	if s.Limits.Rounds > 0 {
		reason += fmt.Sprintf("; the rest is left for the next run (claim.max_rounds is %d)", s.Limits.Rounds)
	}
	return reason
}

func writeManifests(line lineFunc, s result.Step) {
	m := s.Manifests
	line("manifests", "%d -> %d", m.Before, m.After)
	for _, g := range m.Groups {
		line("group", "spec %d, %s: %s, %s -> about %d", g.SpecID, g.Content, textfmt.Count(len(g.Manifests), "manifest"), textfmt.Bytes(g.Bytes), g.Expected)
	}
	if len(s.Rounds) > 0 {
		line("snapshot", "%s -> %s", formatSnapshotID(s.SnapshotBefore), formatSnapshotID(s.SnapshotAfter))
		writeClaim(line, s)
	}
}
