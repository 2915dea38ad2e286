package report

import (
	"fmt"
	"time"

	"compactor/internal/result"
	"compactor/internal/textfmt"
)

// disposal says what has happened to dead files of the given total size.
func disposal(t result.Trash, bytes int64) string {
	switch {
	case !t.IsUsed:
		return "deleted" + sizeClause(bytes)
	case t.Due.IsZero():
		return "moved to the trash"
	}
	return "moved to the trash" + sizeClause(bytes) + " until " + t.Due.Format(time.DateOnly) +
		countClause(", except for %s that it could not hold, whose deletion cannot be undone", t.Bypassed, "file") + sizeClause(t.BypassedBytes)
}

// copyClause explains why a versioned bucket stores the files of the trash twice, or returns "".
func copyClause(t result.Trash) string {
	const copies = "; the bucket is versioned, but the trash stores a second copy, because "
	const knowRules = "allow s3:GetLifecycleConfiguration or state in storage.s3.version_retention how long the bucket keeps noncurrent versions"
	switch t.CopyCause {
	case result.VersionsUnreadable:
		return copies + "versions cannot be read (to save the copies, allow s3:GetObjectVersion, and " + knowRules + ")"
	case result.LifecycleUnknown:
		return copies + "the lifecycle rules cannot be read (to save the copies, " + knowRules + ")"
	case result.VersionsEndEarly:
		return copies + "noncurrent versions end before the grace period " +
			"(to save the copies, extend the lifecycle rule to orphans.grace_period, and then storage.s3.version_retention if it is set)"
	case result.TooLargeForVersion:
		return "; the trash stores a second copy of files above 5 GiB, because S3 cannot restore their versions"
	}
	return ""
}

// plannedDisposal says what a dry run would do with dead files.
func plannedDisposal(t result.Trash, files string) string {
	if t.IsUsed {
		return "move " + files + " to the trash"
	}
	return "delete " + files
}

// trashNotes returns the clauses about second copies, and about the files whose grace period has ended.
func trashNotes(t result.Trash, dryRun bool) string {
	purged := "; %s deleted from the trash"
	if dryRun {
		purged = "; would delete %s from the trash"
	}
	return copyClause(t) + countClause(purged, t.Purged, "file") + sizeClause(t.PurgedBytes)
}

func restoreReason(s result.Step) string {
	r := s.Restore
	var files int
	var bytes int64
	for _, run := range r.Runs {
		files += run.Files
		bytes += run.Bytes
	}
	amount := fmt.Sprintf("%s (%s)", textfmt.Count(files, "file"), textfmt.Bytes(bytes))
	notes := countClause("; %s already in place", r.InPlace, "file") + countClause("; %s could not be restored", r.Failed, "file")
	if len(r.Expirations) > 0 {
		notes += "; this does not put expired snapshots back in the table"
	}

	switch {
	case s.Code != result.TrashListed && s.Code != result.RestorePlanned && s.Code != result.Restored:
		return ""
	case files == 0 && notes == "":
		return "the trash is empty"
	case files == 0:
		return "nothing to restore" + notes
	case s.Code == result.TrashListed:
		return amount + " in the trash; restore with --run RUN or --all-runs" + notes
	case s.Code == result.RestorePlanned:
		return "would restore " + amount + notes
	default:
		return "restored " + amount + notes
	}
}

func writeRestore(line lineFunc, r *result.Restore, verbose bool) {
	if r == nil {
		return
	}
	for _, run := range r.Runs {
		line("run", "%s: %s, %s, %s", run.Run, textfmt.Count(run.Files, "file"), textfmt.Bytes(run.Bytes), textfmt.Time(run.TrashedAt))
		if !run.Due.IsZero() {
			line("", "kept until %s", textfmt.Time(run.Due))
		}
	}
	for i, path := range r.Files {
		if i == maxListLines && !verbose {
			line("", "and more (use --verbose)")
			break
		}
		line("file", "%s", path)
	}
	if len(r.Expirations) > 0 {
		writeUndo(line, r)
	}
	if r.UndoTTL != "" {
		line("ttl", "the rows of the last drop are not in the trash; to get them back, run:")
		line(commandLabel, "%s", r.UndoTTL)
	}
}

// writeUndo lists the expirations whose files were restored, and says how to get their snapshots back.
func writeUndo(line lineFunc, r *result.Restore) {
	readable := 0 // the expirations that have a metadata file, but cannot be undone
	isUndone := false
	for _, e := range r.Expirations {
		if e.MetadataFile == "" {
			line("expired", "the snapshots of run %s; their metadata file was not found, but the report of that expiration names it", e.Run)
			continue
		}
		line("expired", "%s of run %s, still in %s", textfmt.Count(e.Snapshots, "snapshot"), e.Run, e.MetadataFile)
		isUndone = isUndone || (r.Undo != nil && e.MetadataFile == r.Undo.MetadataFile)
		if !isUndone {
			readable++
		}
	}

	if readable > 0 {
		subject := "these snapshots"
		if r.Undo != nil {
			subject = "the snapshots of the first " + textfmt.Count(readable, "run")
		}
		line("read", "the table has changed since, so %s cannot be put back; read them from their metadata file, as with PyIceberg's "+
			"StaticTable.from_metadata, before orphan removal takes their files again; do not register that file under a second name", subject)
	}
	if r.Undo == nil {
		return
	}

	if r.Undo.Warning != "" {
		line("warning", "%s", r.Undo.Warning)
	}
	line("undo", "to put the snapshots back, stop the table's writers and its maintenance, and change no table property yet; then run:")
	for _, command := range r.Undo.Commands {
		line(commandLabel, "%s", command)
	}
	line("then", "correct the retention, or the next run expires the snapshots again")
}
