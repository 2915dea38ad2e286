package report

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/dustin/go-humanize"

	"compactor/internal/gc/streams"
	"compactor/internal/outcome"
	"compactor/internal/result"
	"compactor/internal/textfmt"
)

func expireReason(s result.Step) string {
	e, files := s.Expire, s.Expire.Files
	expired := textfmt.Count(len(e.Snapshots), "snapshot") + " expired"

	switch s.Code {
	case result.NothingToExpire:
		reason := "nothing to expire"
		if e.Retention != "" {
			reason += " (retention " + e.Retention + ")"
		}
		// The other snapshots that stay follow from the retention, or are named by expireNotes.
		return reason + countClause("; expire.retain_last keeps %s", e.KeptByCount, "old snapshot")
	case result.WaitingForBatch:
		return countOfTotal(e.Waiting, e.Retained, "snapshot") + " will expire in a larger batch within a day; to expire them now, run compactor expire on the table"
	case result.ExpirationPlanned:
		reason := "would expire " + countOfTotal(len(e.Snapshots), len(e.Snapshots)+e.Retained, "snapshot")
		if files.LeftCode == result.LeftOnRequest {
			return reason
		}
		return reason + " and " + plannedDisposal(files.Trash, textfmt.Count(files.Planned, "file")+sizeClause(files.PlannedBytes)) +
			deleteLimitClause(s, files.Planned) + outsideClause(files)
	case result.DeleteLimitReached:
		return fmt.Sprintf("the run has reached its delete limit (--max-deletes %d)", s.Limits.Deletes)
	case result.OnlyMetadataExpired:
		return fmt.Sprintf("no snapshot expired; %s, %s and %s removed",
			textfmt.CountIrregular(len(e.Refs), "branch or tag", "branches and tags"), textfmt.Count(len(e.Schemas), "schema"), textfmt.Count(len(e.Specs), "spec"))
	case result.MetadataKept:
		return "no snapshot expired"
	case result.ExpiredConcurrently:
		return "another writer expired the snapshots concurrently"
	case result.Expired:
		if files.LeftCode == result.LeftOnRequest {
			return expired
		}
		if files.Deleted > 0 && files.Trash.Bypassed == files.Deleted {
			files.Trash.IsUsed = false
		}
		reason := fmt.Sprintf("%s, %s %s", expired, textfmt.Count(files.Deleted, "unreachable file"), disposal(files.Trash, files.DeletedBytes))
		if files.LeftCode != 0 {
			reason += fmt.Sprintf(", %d left: %s", files.Left, leftReason(s))
		}
		return reason + outsideClause(files)
	case result.CleanupUnsafe:
		return expired + ", but no file was deleted: " + s.Detail
	case result.CleanupIncomplete:
		return fmt.Sprintf("%s, %s deleted: %s; %s",
			expired, countOfTotal(files.Deleted, files.Planned, "unreachable file"), s.Detail, cmp.Or(leftReason(s), "the next expiration resumes the cleanup"))
	default:
		return ""
	}
}

// leftReason explains why an expiration did not delete unreachable files, or returns "".
func leftReason(s result.Step) string {
	switch s.Expire.Files.LeftCode {
	case result.LeftOnRequest:
		return "keeping the files was requested"
	case result.LeftDeletesDisabled:
		return "the catalog sends s3.delete-enabled=false and does not delete them either; " +
			"to delete them, set storage.override_delete_disabled (--override-delete-disabled true) and remove orphans"
	case result.LeftForNextExpiration:
		return fmt.Sprintf("--max-deletes %d was reached; the next expiration resumes the cleanup", s.Limits.Deletes)
	case result.LeftAtDeadline:
		return "--max-duration was reached; the next expiration resumes the cleanup"
	case result.LeftForOrphanRemoval:
		return "the cleanup could not be recorded under _compactor/, so the remaining files wait for orphan removal"
	default:
		return ""
	}
}

func outsideClause(f result.FileSweep) string {
	if f.Outside == 0 {
		return ""
	}
	return fmt.Sprintf("; kept %s outside the table's directory and expire.locations, such as %s", textfmt.Count(f.Outside, "file"), f.OutsidePaths[0])
}

func unlistedClause(e *result.Expire) string {
	if e.UnlistedErr == nil {
		return ""
	}
	return "; " + e.UnlistedErr.Error()
}

// expireNotes returns the clauses about what an expiration kept, however it ended. e may be nil.
func expireNotes(e *result.Expire) (notes string) {
	if e == nil {
		return ""
	}
	if e.MetadataErr != nil {
		notes += fmt.Sprintf("; unused schemas and specs were kept: %v", e.MetadataErr)
	}
	if p := e.Files.Protected; p != nil {
		notes += "; skipped the files of " + p.Subject + ": " + p.Reason
	}
	return notes + refNote(e.Keepers) + streamNote(e)
}

// refNote returns the clause that names the refs which keep old snapshots, or "".
func refNote(refs []result.RetainingRef) string {
	var clauses []string
	for _, ref := range refs {
		clauses = append(clauses, fmt.Sprintf("%s %s keeps %s", ref.Type, ref.Name, textfmt.Count(ref.Snapshots, "old snapshot")))
	}
	if len(clauses) == 0 {
		return ""
	}
	return "; " + textfmt.JoinTruncated(clauses)
}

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
		line(verb, "snapshot %d (%s, %s)", snap.ID, textfmt.ExactTime(snap.Committed), snap.Operation)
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
			line("removed", "%d (%d failed, %d deferred)", f.Deleted, f.Failed, f.Left)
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

// streamNote explains in one line what was retained for streaming writers and how to override it.
// The note starts with "; " so that it can be appended to a summary. It is empty if nothing was retained.
func streamNote(r *result.Expire) string {
	switch {
	case r.Skipped != "":
		return "; expiration skipped: " + r.Skipped
	case len(r.Streams) == 1:
		return fmt.Sprintf("; retained %s so that %s can resume; %s", textfmt.Count(r.Streams[0].Snapshots, "snapshot"), r.Streams[0], streams.ReleaseAdvice(r.Streams, false))
	case len(r.Streams) > 1:
		var writers []string
		for _, w := range r.Streams {
			writers = append(writers, w.String())
		}
		return fmt.Sprintf("; retained snapshots so that these writers can resume: %s; %s", textfmt.JoinTruncated(writers), streams.ReleaseAdvice(r.Streams, false))
	default:
		return ""
	}
}
