package report

import (
	"errors"
	"fmt"
	"io/fs"

	"github.com/dustin/go-humanize"

	"compactor/internal/gc/streams"
	"compactor/internal/outcome"
	"compactor/internal/result"
	"compactor/internal/store"
	"compactor/internal/textfmt"
)

func orphansReason(s result.Step, err error) string {
	r := s.Orphans
	switch s.Code {
	case result.SearchNotDue:
		return "the next search for orphans is due on " + textfmt.Time(r.NextSearch) + "; to search now, run compactor orphans on the table"
	case result.NoOrphans:
		return "no orphans found (" + textfmt.Count(r.Listed, "file") + " checked)" + orphanNotes(r)
	case result.OrphansPlanned:
		files := textfmt.Count(r.Found, "orphan") + sizeClause(r.FoundBytes) + " among " + textfmt.Count(r.Listed, "file")
		return "would " + plannedDisposal(r.Trash, files) + deleteLimitClause(s, r.Found) + orphanNotes(r)
	case result.OrphansDeleted:
		return orphansDeletedReason(s, err)
	default:
		return ""
	}
}

func orphansDeletedReason(s result.Step, err error) string {
	r := s.Orphans
	reason := countOfTotal(r.Deleted, r.Found, "orphan") + " " + disposal(r.Trash, r.Bytes) +
		countClause("; kept %s referenced by concurrent commits", r.NewlyReferenced, "file")
	switch {
	case r.Left == 0:
	case s.Limits.Deletes > 0:
		reason += fmt.Sprintf("; %d left for the next run (--max-deletes %d)", r.Left, s.Limits.Deletes)
	default:
		reason += fmt.Sprintf("; %d left for the next run (claim.max_rounds is %d)", r.Left, s.Limits.Rounds)
	}

	reason += orphanNotes(r)
	if r.Failed > 0 {
		reason += fmt.Sprintf("; %s failed, starting with %s: %s: %v", textfmt.Count(r.Failed, "delete"), s.Failed[0].Subject, s.Failed[0].Reason, err)
	}
	return reason
}

// orphanNotes returns the clauses about unlisted directories, uploads and kept files.
func orphanNotes(r *result.Orphans) (notes string) {
	notes = trashNotes(r.Trash, r.DryRun)
	if len(r.Unlisted) > 0 {
		notes += "; not searched, because others may also store files there: " + textfmt.JoinTruncated(r.Unlisted)
	}
	if r.DryRun {
		notes += countClause("; %s would be aborted", len(r.Uploads), "unfinished upload")
	} else {
		notes += countClause("; %s aborted", len(r.Uploads), "unfinished upload")
	}
	if r.UploadErr != nil {
		notes += "; " + describeUploadError(r.UploadErr)
	}

	notes += countClause("; kept %s below the minimum age, in case a write is still in progress", r.Kept.TooRecent, "unreferenced file")
	if n := r.Kept.Uncommitted; n > 0 {
		notes += fmt.Sprintf("; kept %s that Flink or Kafka Connect may still commit; %s", textfmt.Count(n, "file"), streams.OverrideAdvice)
	}
	if n := r.Kept.OtherFiles; n > 0 {
		notes += fmt.Sprintf("; kept %s that Iceberg does not write, such as %s (delete with compactor orphans --include-other-files)", textfmt.Count(n, "file"), r.OtherFile)
	}
	for _, t := range r.Skipped {
		notes += "; skipped " + t.Subject + ": " + t.Reason
	}
	return notes
}

func writeOrphans(line lineFunc, r *result.Orphans) {
	if len(r.Roots) == 0 {
		return // The step ended before the search.
	}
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
		line("removed", "%s, %s; %s failed, %s deferred, %s newly referenced", n(r.Deleted), textfmt.Bytes(r.Bytes), n(r.Failed), n(r.Left), n(r.NewlyReferenced))
	}
	if r.Trash.Run != "" {
		line("trash run", "%s", r.Trash.Run)
	}
	for _, f := range r.Files {
		line("orphan", "%s (%s, %s)", f.Path, textfmt.Bytes(f.Bytes), textfmt.ExactTime(f.Modified))
	}
	if len(r.Files) == result.MaxPaths && r.Found > result.MaxPaths {
		line("", "and %s more, which the debug log lists", n(r.Found-result.MaxPaths))
	}
}

// describeUploadError formats an error of store.FS.AbortUploads for the report.
func describeUploadError(err error) string {
	if errors.Is(err, fs.ErrPermission) || errors.Is(err, store.ErrListNotSigned) {
		return "unfinished uploads may remain: no permission to list or abort them (s3:ListBucketMultipartUploads, s3:AbortMultipartUpload)"
	}
	return "unfinished uploads may remain: " + outcome.OneLine(err)
}
