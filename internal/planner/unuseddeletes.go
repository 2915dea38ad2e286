package planner

import (
	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/manifest"
)

// findUnused records the delete files that apply to no live data file. No future file can need them,
// because it either has a higher sequence number or replaces a file that they do not apply to.
//
// The manifests identify three kinds:
//
//   - deletion vectors and file-scoped position deletes whose data file is not live;
//   - position deletes in a partition that has only newer data files;
//   - equality deletes with no older data file in their scope.
//
// A delete file is kept anyway if it references a live data file, even in another partition, if
// another entry for the same file applies, or if no manifest can be written for its spec.
func (s *Snapshot) findUnused(tbl *table.Table) error {
	applies, keys := make(map[*Entry]bool), EqualitySet{}
	for _, data := range s.Data {
		a, err := s.Deletes.ForFile(data)
		if err != nil {
			return err
		}
		keys.Add(a)
		for _, e := range a.PositionBased() {
			applies[e] = true
		}
	}
	for _, e := range keys.All() {
		applies[e] = true
	}

	specs := manifest.NewSpecs(tbl.Metadata())
	for _, e := range s.Deletes.All {
		if specs.UnwritableReason(e.Spec()) != "" {
			continue
		}
		unused := s.ineffective[e] || !applies[e] && !s.referencesLiveFile(e)
		if unused && !e.borrowed {
			s.dangling = append(s.dangling, e)
		}
	}
	s.Unused = s.RemovableDeletes(nil)
	return nil
}

// referencesLiveFile reports whether an inapplicable position delete still references a live file.
func (s *Snapshot) referencesLiveFile(e *Entry) bool {
	if e.File.ContentType() != iceberg.EntryContentPosDeletes {
		return false
	}
	if ref := e.referencedFile(s.ByPath); ref != "" {
		return s.ByPath[ref] != nil
	}
	return s.crossPartitionDeletes[e.Path()]
}
