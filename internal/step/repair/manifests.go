package repair

import (
	"slices"

	"github.com/apache/iceberg-go"

	"compactor/internal/check"
	"compactor/internal/iceberg/manifest"
)

// isMissingManifest reports whether f is about a missing manifest that a repair can leave out of its new snapshot.
func isMissingManifest(f check.Finding) bool {
	return f.Kind == check.Missing && f.FileType == check.Manifest && f.Repairable
}

// splitMissing divides manifests into those that exist and those that package check has reported as missing. A repair
// leaves the missing manifests out of its new snapshot.
func (p *planner) splitMissing(manifests []iceberg.ManifestFile) (present, missing []iceberg.ManifestFile) {
	paths := map[string]bool{}
	for _, f := range p.findings {
		paths[f.File] = paths[f.File] || isMissingManifest(f)
	}
	for _, m := range manifests {
		if paths[m.FilePath()] {
			missing = append(missing, m)
		} else {
			present = append(present, m)
		}
	}
	return present, missing
}

// dropManifests sets p.dropped to the missing manifests whose live entries the repair gives up, and adds their rows to
// the report's counts. The numbers come from the manifest list, which is the only remaining record of those entries. A
// missing manifest is omitted if it had no live entries, or if the repair recovers its rows by undoing the rewrite that
// wrote it.
func (p *plan) dropManifests() {
	p.dropped = slices.DeleteFunc(slices.Clone(p.head.missing), func(m iceberg.ManifestFile) bool {
		return manifest.HasNoLiveEntries(m) || (p.planner.opts.ExpireBroken && p.putBack.manifests[m.FilePath()])
	})
	for _, m := range p.dropped {
		rows := max(m.AddedRows(), 0) + max(m.ExistingRows(), 0)
		if manifest.HasDeletes(m) {
			p.DeletesDropped += rows
		} else {
			p.MissingRows += rows
		}
	}
	if len(p.dropped) > 0 {
		p.Notes = append(p.Notes, "files of a dropped manifest may still exist; copy the rows that you need before expiration or orphan removal deletes them")
	}
}

// countDataFiles returns the number of live data files in manifests.
func countDataFiles(manifests []iceberg.ManifestFile) (n int64) {
	for _, m := range slices.DeleteFunc(slices.Clone(manifests), manifest.HasDeletes) {
		n += int64(max(m.AddedDataFiles(), 0)) + int64(max(m.ExistingDataFiles(), 0))
	}
	return n
}

// resolveManifest returns the text with which the report describes the fix of the missing manifest at path. applies is
// false if the current snapshot no longer lists that manifest.
func (p *plan) resolveManifest(path string) (action string, applies bool) {
	hasPath := func(m iceberg.ManifestFile) bool { return m.FilePath() == path }
	switch {
	case slices.ContainsFunc(p.dropped, hasPath):
		return "remove the manifest and its files from the table", true
	case p.putBack.manifests[path]:
		return "put back the entries that it replaced", true
	default:
		return "remove the manifest, which lists no live files", slices.ContainsFunc(p.head.missing, hasPath)
	}
}
