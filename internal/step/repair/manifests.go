package repair

import (
	"slices"

	"github.com/apache/iceberg-go"

	"compactor/internal/check"
)

func isMissingManifest(f check.Finding) bool {
	return f.Kind == check.Missing && f.FileType == check.Manifest && f.Repairable
}

// splitMissing separates the manifests that the check found missing. A plan leaves them out of its snapshot.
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

// dropManifests counts what is lost with the missing manifests. Only the manifest list still knows.
func (p *plan) dropManifests() {
	for _, m := range p.head.missing {
		rows := max(m.AddedRows(), 0) + max(m.ExistingRows(), 0)
		if isDeleteManifest(m) {
			p.DeletesDropped += rows
		} else {
			p.MissingRows += rows
		}
	}
	if len(p.head.missing) > 0 {
		p.Notes = append(p.Notes, "files of a dropped manifest may still exist; copy the rows that you need before expiration or orphan removal deletes them")
	}
}

func isDeleteManifest(m iceberg.ManifestFile) bool {
	return m.ManifestContent() == iceberg.ManifestContentDeletes
}

// missingDataFiles returns the number of data files in the missing manifests.
func (s *snapshot) missingDataFiles() (n int64) {
	for _, m := range slices.DeleteFunc(slices.Clone(s.missing), isDeleteManifest) {
		n += int64(max(m.AddedDataFiles(), 0)) + int64(max(m.ExistingDataFiles(), 0))
	}
	return n
}
