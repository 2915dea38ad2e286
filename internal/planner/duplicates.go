package planner

import (
	"slices"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
)

// reasonDuplicate explains why a data file with several live manifest entries is skipped. A writer
// that replays a commit, or an import that runs twice, leaves such entries.
const reasonDuplicate = "the snapshot lists the data file more than once, so rewriting it could change query results; " +
	"run compactor check for details and a fix"

// addData records a live data file entry. Data keeps every entry of a duplicate, because different
// deletes can apply to each. ByPath keeps the oldest entry, to which the most deletes apply.
func (s *Snapshot) addData(e *Entry) {
	s.Data = append(s.Data, e)

	other := s.ByPath[e.Path()]
	if other != nil {
		s.duplicates[e.Path()] = true
	}
	if other == nil || e.Sequence < other.Sequence {
		s.ByPath[e.Path()] = e
	}
}

// IsDuplicate reports whether the snapshot lists a data file more than once.
func (s *Snapshot) IsDuplicate(path string) bool { return s.duplicates[path] }

// RemovableDeletes returns the delete files that a commit may remove, one element per manifest entry:
// the entries that the commit makes obsolete, and the entries that already apply to no data file.
//
// A commit removes all entries of a file or none. The entries of a duplicate can have different
// sequence numbers, so the file stays while any of them is needed. So does a delete that may apply to
// data files outside the batch.
func (s *Snapshot) RemovableDeletes(obsolete []*Entry) []iceberg.DataFile {
	unneeded, removable := make(map[*Entry]bool), make(map[string]bool)
	for _, e := range slices.Concat(obsolete, s.dangling) {
		if !s.shared[e] {
			unneeded[e], removable[removalKey(e)] = true, true
		}
	}

	// All entries of a deletion vector reference one data file, so they become obsolete together.
	for _, e := range s.Deletes.All {
		if !unneeded[e] && !table.IsDeletionVector(e.File) {
			delete(removable, removalKey(e))
		}
	}

	var files []iceberg.DataFile
	for _, e := range s.Deletes.All {
		if removable[removalKey(e)] {
			files = append(files, e.File)
		}
	}
	return files
}

// removalKey identifies a delete file in a commit. Deletion vectors can share a Puffin file.
func removalKey(e *Entry) string {
	if table.IsDeletionVector(e.File) {
		return e.Path() + "\x00" + *e.File.ReferencedDataFile()
	}
	return e.Path()
}

// sameVector reports whether two entries point at the same blob of a Puffin file.
func sameVector(a, b *Entry) bool {
	x, y := a.File.ContentOffset(), b.File.ContentOffset()
	return a.Path() == b.Path() && x != nil && y != nil && *x == *y
}
