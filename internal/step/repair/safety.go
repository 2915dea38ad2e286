package repair

import (
	"cmp"
	"fmt"
	"math"
	"slices"

	"github.com/apache/iceberg-go"

	"compactor/internal/check"
	"compactor/internal/iceberg/manifest"
)

// The defaults of Drops.MaxMissingRatio. If at most fewFiles files are missing, fewFilesRatio applies instead of
// defaultMissingRatio, because a few files can be a large part of a small table.
const (
	defaultMissingRatio = 0.1
	fewFiles            = 10
	fewFilesRatio       = 0.5
)

// unknownFiles is the format string of the message that says that a repair commits nothing because a manifest or
// manifest list cannot be used. Its argument is the file type.
const unknownFiles = "a %s cannot be read or is incomplete, so the table's files are unknown"

// findObstacle returns the reason why a repair must not commit on top of the snapshot that has these findings, or "" if
// it may. The reason is that the catalog points to outdated metadata, or that a manifest or manifest list is unusable.
// A manifest that is merely missing is left to checkDrops, because the operator may choose to drop it.
func findObstacle(findings []check.Finding) string {
	for _, f := range findings {
		switch {
		case f.Kind == check.StalePointer && f.Severity == check.Error:
			return "the catalog points to outdated metadata, so a commit would fork the table's history"
		case f.FileType == check.Manifest && !f.Repairable, f.FileType == check.ManifestList && f.Severity == check.Error:
			return fmt.Sprintf(unknownFiles, f.FileType)
		}
	}
	return ""
}

// checkDrops is the safety check before a repair drops missing files or manifests, which loses their rows. It returns
// the reason why the plan must not be committed, or "" if it may be or drops nothing. For example, the files may be
// recoverable, may only be out of this machine's reach, or may need a permission that the operator has not given.
func (p *plan) checkDrops() string {
	o := p.planner.opts
	// Find out what the plan drops, and whether a copy or a rewrite's inputs could replace any of it.
	var missing int64
	var drops, recoverable, hasInputs bool
	droppedCommits := map[int64]bool{} // sequence numbers of dropped data files
	for _, e := range p.head.entries {
		if e.missing && isData(e) && e.removal != removedOutput {
			missing++
			droppedCommits[e.sequence] = e.removal == removedMissing
		}
		if e.removal == removedMissing {
			drops = true
			recoverable = recoverable || p.planner.hasCopy[e.file.FilePath()]
			hasInputs = hasInputs || p.putBack.outputs[idOf(e.file)] != nil
		}
	}

	for _, m := range p.dropped {
		drops = true
		recoverable = recoverable || p.planner.hasCopy[m.FilePath()]
		hasInputs = hasInputs || p.putBack.manifests[m.FilePath()]
	}
	missing += countDataFiles(p.dropped)

	// By default, 4 missing files of 10 may be dropped (limit 50%), but 11 of 100 may not (limit 10%).
	total := p.head.totals.files[iceberg.EntryContentData] + countDataFiles(p.head.missing)
	ratio := float64(missing) / float64(max(total, 1))
	limit := cmp.Or(o.MaxMissingRatio, defaultMissingRatio)
	if missing <= fewFiles {
		limit = cmp.Or(o.MaxMissingRatio, fewFilesRatio)
	}
	incomplete := slices.ContainsFunc(p.planner.findings, func(f check.Finding) bool { return f.Kind == check.Unchecked })

	// The ways to recover the rows come first, so that the operator hears of them before the flags that give the rows
	// up.
	switch unmounted := p.unmountedDir(); {
	case !drops:
		return ""
	case hasInputs:
		return "a rewrite wrote missing files, and its inputs still exist; --expire-broken puts them back without losing rows"
	case len(p.dropped) > 0 && !o.DropMissingManifests:
		return fmt.Sprintf(unknownFiles, check.Manifest)
	case recoverable && !o.IgnoreVersions:
		return "the trash or the bucket has earlier versions of missing files; restore them, or drop the files anyway with --ignore-versions"
	case p.planner.search.Failed && !o.IgnoreVersions:
		return searchFailed
	case incomplete && limit < 1:
		return "the check was incomplete, so the number of missing files is unknown; resolve the cause, or use --max-missing-ratio 1"
	case unmounted != "" && limit < 1:
		return unmounted + " is empty or missing, which suggests a volume that is not mounted; if its files are really lost, use --max-missing-ratio 1"
	case ratio > limit:
		return fmt.Sprintf("%d of %d data files are missing, which suggests a wrong endpoint or an unfinished copy; "+
			"if they are really lost, use --max-missing-ratio %g", missing, total, math.Ceil(100*ratio)/100)
	case slices.ContainsFunc(p.dropped, manifest.HasDeletes) && !o.DropMissingDeleteFiles:
		return "a missing manifest lists delete files, so deleted rows would return; add --drop-missing-delete-files"
	case p.keepsRepeatedDeletes(droppedCommits):
		return "missing files belong to a repeated upsert, whose equality deletes would hide the original rows; add --drop-duplicate-files"
	default:
		return ""
	}
}

// keepsRepeatedDeletes detects a loss of rows after an upsert was committed twice, with the same equality delete files.
// It reports whether the plan drops the missing data files of the later commit, but keeps that commit's equality
// deletes. Those deletes would then remove the rows of the original commit, and nothing would replace the rows.
// sequences holds the sequence numbers of the dropped data files.
func (p *plan) keepsRepeatedDeletes(sequences map[int64]bool) bool {
	for _, e := range p.head.entries {
		if isEquality(e) && e.removal == kept && sequences[e.sequence] && p.groupOf(e)[0].sequence < e.sequence {
			return true
		}
	}
	return false
}

// checkCorrections is the safety check before a repair changes an entry's row count or metrics to match its file. The
// entry may be right and the file overwritten, in which case the correction would hide the damage. It returns the
// reason why the plan must not be committed if storage has an earlier version of such a file, or if the search for
// versions failed. Otherwise, and with Drops.IgnoreVersions, it returns "".
func (p *plan) checkCorrections() string {
	for _, f := range p.fixed {
		switch {
		case !f.ContradictsRows() || p.planner.opts.IgnoreVersions:
		case f.Copy != nil:
			return "files that contradict their entries may have been overwritten; restore their earlier versions, or accept their rows with --ignore-versions"
		case p.planner.search.Failed:
			return searchFailed
		}
	}
	return ""
}

// checkGivingUp is the safety check before commits are given up, by a rollback or by pointing the catalog at another
// metadata file. Restoring files may fix the table without that loss. It returns the reason not to proceed if a broken
// file has a copy in a trash or among the versions of an S3 object, or if the search for copies failed. Otherwise, and
// with Drops.IgnoreVersions, it returns "".
func (p *planner) checkGivingUp() string {
	canRestore := func(f check.Finding) bool { return f.Severity == check.Error && f.Copy != nil }
	switch {
	case p.opts.IgnoreVersions:
		return ""
	case slices.ContainsFunc(p.findings, canRestore):
		return "the trash or the bucket has earlier versions of broken files; restore them, or give up the commits anyway with --ignore-versions"
	case p.search.Failed:
		return searchFailed
	default:
		return ""
	}
}

// searchFailed tells the operator that a repair gives up no files or snapshots, because copies of them may still exist.
const searchFailed = "the search for earlier versions of files failed; try again, or use --ignore-versions"
