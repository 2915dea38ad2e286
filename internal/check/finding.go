package check

import (
	"cmp"
	"fmt"
	"math/big"
	"slices"
)

// problem returns an error finding about the file that f describes.
func (f Finding) problem(kind Kind, format string, args ...any) Finding {
	f.Kind = kind
	f.Severity = Error
	f.Message = fmt.Sprintf(format, args...)
	return f
}

func (f Finding) asWarning() Finding {
	f.Severity = Warning
	return f
}

func (f Finding) asRepairable() Finding {
	f.Repairable = true
	return f
}

func (f Finding) unchecked(err error) Finding {
	f.Err = err
	return f.problem(Unchecked, "could not check: %v", err).asWarning()
}

func (f Finding) wrongSize(actual, recorded int64) Finding {
	f.Actual = &actual
	return f.problem(WrongSize, "its size is %d bytes, but the table records %d", actual, recorded)
}

// findingSet merges the findings that several snapshots or entries have in common.
type findingSet map[findingKey]*sharedFinding

type findingKey struct {
	kind                     Kind
	file, partition, message string
}

type sharedFinding struct {
	Finding
	first     int     // index of the first affected snapshot
	snapshots big.Int // bit set of the indexes of all affected snapshots
}

// add records the findings of the snapshot with the given index.
func (s findingSet) add(index int, findings []Finding) {
	for _, f := range findings {
		key := findingKey{f.Kind, f.File, f.Partition, f.Message}
		shared := s[key]
		switch {
		case shared == nil:
			f.Entries = slices.Clone(f.Entries)
			shared = &sharedFinding{Finding: f, first: index}
			s[key] = shared
		case shared.first == index:
			shared.Entries = append(shared.Entries, f.Entries...)
			if shared.Rows != nil && f.Rows != nil {
				shared.Rows = new(*shared.Rows + *f.Rows)
			}
		}
		shared.snapshots.SetBit(&shared.snapshots, index, 1)
	}
}

func compareFindings(a, b Finding) int {
	return cmp.Or(cmp.Compare(a.Severity, b.Severity), cmp.Compare(a.Kind, b.Kind), cmp.Compare(a.File, b.File), cmp.Compare(a.Message, b.Message))
}

// HidesFiles reports whether the files of the affected snapshots cannot be determined. While the table
// retains such a snapshot, expiration and orphan removal stop.
func (f Finding) HidesFiles() bool {
	isManifest := f.FileType == Manifest || f.FileType == ManifestList
	return isManifest && f.Severity == Error && (f.Kind == Missing || f.Kind == Corrupt || f.Kind == WrongCounts)
}

// MayHaveInputs reports whether f is about a missing output of a rewrite whose inputs may still exist.
func (f Finding) MayHaveInputs() bool {
	return f.Kind == Missing && f.isRewrite
}

// IsRestorable reports whether a repair restores the file by itself, which loses nothing.
func (f Finding) IsRestorable() bool { return f.Copy != nil && f.Copy.Trash != nil }

// ContradictsRows reports whether an overwrite with a file of the same size would explain f.
func (f Finding) ContradictsRows() bool {
	return f.Kind == WrongMetrics || f.Kind == WrongRecordCount || f.Kind == WrongPartition
}
