package report

import (
	"time"

	"github.com/dustin/go-humanize"

	"compactor/internal/result"
	"compactor/internal/textfmt"
)

func writeOrphans(line lineFunc, r *result.Orphans) {
	n := func(i int) string { return humanize.Comma(int64(i)) }
	for _, root := range r.Roots {
		line("listed", "%s", root)
	}
	for _, root := range r.Unlisted {
		line("not listed", "%s", root)
	}
	line("files", "%s, %s; %s referenced", n(r.Listed), textfmt.Bytes(r.ListedBytes), n(r.Referenced))
	k := r.Kept
	line("kept", "%s too recent, %s of unknown age, %s hidden, %s metadata, %s in other tables, %s with an ambiguous path",
		n(k.TooRecent), n(k.UnknownAge), n(k.Hidden), n(k.Metadata), n(k.OtherTables), n(k.AmbiguousPaths))
	line("orphans", "%s, %s", n(r.Found), textfmt.Bytes(r.FoundBytes))
	if r.Deleted+r.Failed+r.Left+r.NewlyReferenced > 0 {
		line("deleted", "%s, %s; %s failed, %s deferred, %s newly referenced", n(r.Deleted), textfmt.Bytes(r.Bytes), n(r.Failed), n(r.Left), n(r.NewlyReferenced))
	}
	for _, f := range r.Files {
		line("orphan", "%s (%s, %s)", f.Path, textfmt.Bytes(f.Bytes), f.Modified.Format(time.RFC3339))
	}
	if len(r.Files) == result.MaxPaths && r.Found > result.MaxPaths {
		line("", "and %s more, which the debug log lists", n(r.Found-result.MaxPaths))
	}
}
