package report

import (
	"compactor/internal/result"
	"compactor/internal/textfmt"
)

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
