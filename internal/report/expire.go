package report

import (
	"fmt"
	"strings"
	"time"

	"github.com/dustin/go-humanize"

	"compactor/internal/outcome"
	"compactor/internal/result"
	"compactor/internal/textfmt"
)

func writeExpire(line lineFunc, s result.Step) {
	e := s.Expire
	verb := "expires"
	if committed, _ := s.Committed(); committed > 0 {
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
func formatFileKinds(f result.FileSweep) string {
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

// StreamNote explains in one line what was retained for streaming writers and how to override it.
// The note starts with "; " so that it can be appended to a summary. It is empty if nothing was retained.
func StreamNote(r *result.Expire) string {
	switch {
	case r.Skipped != "":
		return "; expiration skipped: " + r.Skipped
	case len(r.Streams) == 1:
		return fmt.Sprintf("; retained %s to restore %s; %s", textfmt.Count(r.Streams[0].Snapshots, "snapshot"), r.Streams[0], streamOverrideHint)
	case len(r.Streams) > 1:
		return fmt.Sprintf("; retained snapshots to restore %s and %d more; %s", r.Streams[0], len(r.Streams)-1, streamOverrideHint)
	default:
		return ""
	}
}

const streamOverrideHint = "to override, lower expire.stream_max_age (--stream-max-age; 0s disables the protection)"
