package manifest

import (
	"math"

	"github.com/apache/iceberg-go"

	"compactor/internal/scalar"
)

// File is the record of a manifest in a manifest list.
type File struct {
	Path          string          `avro:"manifest_path"`
	Length        int64           `avro:"manifest_length"`
	SpecID        int             `avro:"partition_spec_id"`
	Content       int             `avro:"content"`
	Sequence      int64           `avro:"sequence_number"`
	MinSequence   int64           `avro:"min_sequence_number"`
	SnapshotID    int64           `avro:"added_snapshot_id"`
	AddedFiles    int             `avro:"added_files_count"`
	ExistingFiles int             `avro:"existing_files_count"`
	DeletedFiles  int             `avro:"deleted_files_count"`
	AddedRows     int64           `avro:"added_rows_count"`
	ExistingRows  int64           `avro:"existing_rows_count"`
	DeletedRows   int64           `avro:"deleted_rows_count"`
	Partitions    *[]fieldSummary `avro:"partitions"`
	KeyMetadata   *[]byte         `avro:"key_metadata"`
	FirstRowID    *int64          `avro:"first_row_id"`
}

// fieldSummary is the summary of one partition field in a manifest list.
type fieldSummary struct {
	Null  bool    `avro:"contains_null"`
	NaN   *bool   `avro:"contains_nan"`
	Lower *[]byte `avro:"lower_bound"`
	Upper *[]byte `avro:"upper_bound"`
}

// NewFile converts iceberg-go's description of a manifest to a File.
func NewFile(m iceberg.ManifestFile) File {
	f := File{
		Path: m.FilePath(), Length: m.Length(), SpecID: int(m.PartitionSpecID()), Content: int(m.ManifestContent()),
		Sequence: m.SequenceNum(), MinSequence: m.MinSequenceNum(), SnapshotID: m.SnapshotID(),
		AddedFiles: int(m.AddedDataFiles()), ExistingFiles: int(m.ExistingDataFiles()), DeletedFiles: int(m.DeletedDataFiles()),
		AddedRows: m.AddedRows(), ExistingRows: m.ExistingRows(), DeletedRows: m.DeletedRows(),
		KeyMetadata: optionalList(m.KeyMetadata()), FirstRowID: m.FirstRowID(),
	}
	if summaries := m.Partitions(); summaries != nil {
		partitions := make([]fieldSummary, len(summaries))
		for i, s := range summaries {
			partitions[i] = fieldSummary{Null: s.ContainsNull, NaN: s.ContainsNaN, Lower: cloneBound(s.LowerBound), Upper: cloneBound(s.UpperBound)}
		}
		f.Partitions = &partitions
	}
	return f
}

// cloneBound copies a bound and keeps an empty bound non-nil. iceberg-go reads an empty bound as a
// pointer to a nil slice, which would be written as null.
func cloneBound(b *[]byte) *[]byte {
	if b == nil {
		return nil
	}
	out := append([]byte{}, *b...)
	return &out
}

// count updates the counts and the minimum sequence number for a written entry.
func (f *File) count(e entry) {
	switch iceberg.ManifestEntryStatus(e.Status) {
	case iceberg.EntryStatusADDED:
		f.AddedFiles++
		f.AddedRows += e.File.Count
	case iceberg.EntryStatusEXISTING:
		f.ExistingFiles++
		f.ExistingRows += e.File.Count
	default:
		f.DeletedFiles++
		f.DeletedRows += e.File.Count
		return
	}
	if e.Sequence != nil {
		f.MinSequence = min(f.MinSequence, *e.Sequence)
	}
}

// Manifest converts f to the type from which iceberg-go reads entries.
func (f File) Manifest(version int) iceberg.ManifestFile {
	return iceberg.NewManifestFile(version, f.Path, f.Length, int32(f.SpecID), f.SnapshotID).
		Content(iceberg.ManifestContent(f.Content)).SequenceNum(f.Sequence, f.MinSequence).
		AddedFiles(int32(f.AddedFiles)).ExistingFiles(int32(f.ExistingFiles)).DeletedFiles(int32(f.DeletedFiles)).Build()
}

// summaryBuilder accumulates the manifest list's summary of one partition field.
type summaryBuilder struct {
	field     field
	null, nan bool
	low, high any
}

func (s *summaryBuilder) add(v any) {
	switch f, float := v.(float64); {
	case v == nil:
		s.null = true
	case float && math.IsNaN(f):
		s.nan = true
	default:
		if s.low == nil || scalar.Compare(v, s.low) < 0 {
			s.low = v
		}
		if s.high == nil || scalar.Compare(v, s.high) > 0 {
			s.high = v
		}
	}
}

func (s *summaryBuilder) build() fieldSummary {
	out := fieldSummary{Null: s.null, NaN: &s.nan}
	if s.low != nil {
		low := scalar.EncodeBound(s.field.typ, s.low)
		high := scalar.EncodeBound(s.field.typ, s.high)
		out.Lower, out.Upper = &low, &high
	}
	return out
}

// storedEntryBytes is a low estimate of an entry's size in a manifest.
const storedEntryBytes = 32

// HasNoLiveEntries reports whether the manifest list records that m has only DELETED entries, or none.
func HasNoLiveEntries(m iceberg.ManifestFile) bool {
	return m.AddedDataFiles() == 0 && m.ExistingDataFiles() == 0
}

// CountEntries returns the number of live entries of manifests. It overestimates if the list has no counts.
func CountEntries(manifests ...iceberg.ManifestFile) (n int) {
	for _, m := range manifests {
		if m.AddedDataFiles() < 0 || m.ExistingDataFiles() < 0 {
			n += int(m.Length() / storedEntryBytes)
		} else {
			n += int(m.AddedDataFiles()) + int(m.ExistingDataFiles())
		}
	}
	return n
}

// HasDeletes reports whether m is a delete manifest.
func HasDeletes(m iceberg.ManifestFile) bool {
	return m.ManifestContent() == iceberg.ManifestContentDeletes
}
