package check

import (
	"math"
	"time"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/zeebo/xxh3"

	"compactor/internal/iceberg/history"
	"compactor/internal/iceberg/manifest"
	"compactor/internal/iceberg/partition"
	"compactor/internal/iceberg/writer"
)

// tableInfo holds the metadata of the version that is checked, and describes its files for findings. It is
// immutable and performs no I/O.
type tableInfo struct {
	tbl       *table.Table
	snapshots map[int64]*table.Snapshot
	replacing map[int64]bool // the snapshots of commits that removed rows from a retained snapshot
	detached  map[int64]bool // see detachedSnapshots
	// suspectBranches names a branch that MayHaveLostDeletes, by the ID of its head.
	suspectBranches map[int64]string
	specs           map[int32]iceberg.PartitionSpec // only the supported specs
	schema          *iceberg.Schema
	columns         fileColumns
}

func newTableInfo(tbl *table.Table) *tableInfo {
	specs := map[int32]iceberg.PartitionSpec{}
	for _, spec := range tbl.Metadata().PartitionSpecs() {
		if manifest.UnwritableReason(tbl.Metadata(), spec) == "" {
			specs[int32(spec.ID())] = spec
		}
	}

	snapshots := history.ByID(tbl.Metadata().Snapshots())
	replacing := history.NewCommits(tbl.Metadata()).Complete(tbl.Metadata().Snapshots(), func(s *table.Snapshot) bool {
		return s.ParentSnapshotID != nil && snapshots[*s.ParentSnapshotID] != nil && history.MayReplaceRows(s)
	})
	suspects := MayHaveLostDeletes(tbl.Metadata())
	suspectBranches := map[int64]string{}
	for name, ref := range tbl.Metadata().Refs() {
		if ref.SnapshotRefType == table.BranchRef && suspects[ref.SnapshotID] {
			suspectBranches[ref.SnapshotID] = name
		}
	}
	return &tableInfo{
		tbl: tbl, snapshots: snapshots, replacing: replacing, detached: detachedSnapshots(tbl.Metadata()),
		specs: specs, schema: tbl.Schema(), columns: newFileColumns(tbl), suspectBranches: suspectBranches,
	}
}

// describeSnapshot returns what the table still knows about a snapshot.
func (t *tableInfo) describeSnapshot(id int64) *Snapshot {
	s := t.snapshots[id]
	if s == nil {
		return &Snapshot{ID: id}
	}
	w := writer.Of(s)
	return &Snapshot{ID: id, At: new(time.UnixMilli(s.TimestampMs).UTC()), Engine: w.String(), mayBeReplay: w.MayReplay}
}

// isRewrite reports whether a snapshot keeps the rows of its parent, which is retained.
func (t *tableInfo) isRewrite(id int64) bool {
	s := t.snapshots[id]
	return s != nil && s.Summary != nil && history.PreservesRows(s.Summary) && s.ParentSnapshotID != nil && t.snapshots[*s.ParentSnapshotID] != nil
}

// specOf returns the partition spec of a data file. It returns nil for an unsupported spec or a delete file.
func (t *tableInfo) specOf(df iceberg.DataFile) *iceberg.PartitionSpec {
	if spec, supported := t.specs[df.SpecID()]; supported && df.ContentType() == iceberg.EntryContentData {
		return &spec
	}
	return nil
}

func (t *tableInfo) partitionOf(df iceberg.DataFile) string {
	return partition.Key(t.specs[df.SpecID()], df.Partition())
}

func newPlacement(partitionKey string, sequence int64) placement {
	return placement{uint32(xxh3.HashString(partitionKey)), uint32(min(sequence, math.MaxUint32))}
}

func (t *tableInfo) entrySubject(e liveEntry) Finding {
	subject := Finding{FileType: DataFile, File: e.File, Rows: new(e.file.Count()), AddedBy: t.describeSnapshot(e.snapshotID), Entries: []Entry{e.Entry}}
	subject.RecordedSize = e.file.FileSizeBytes()
	subject.isRewrite = t.isRewrite(e.snapshotID)
	subject.replacesFiles = t.replacing[e.snapshotID]
	if table.IsDeletionVector(e.file) {
		subject.FileType = DeletionVector
	} else if e.file.ContentType() != iceberg.EntryContentData {
		subject.FileType = DeleteFile
	}
	if spec, supported := t.specs[e.file.SpecID()]; supported {
		subject.Partition = partition.Name(spec, t.schema, e.file)
	}
	return subject
}

func (t *tableInfo) manifestSubject(m iceberg.ManifestFile) Finding {
	subject := Finding{FileType: Manifest, File: m.FilePath(), RecordedSize: m.Length(), AddedBy: t.describeSnapshot(m.SnapshotID())}
	subject.listsDeletes = m.ManifestContent() == iceberg.ManifestContentDeletes
	subject.isEmpty = manifest.HasNoLiveEntries(m)
	subject.isRewrite = !subject.isEmpty && t.isRewrite(m.SnapshotID())
	if m.AddedDataFiles() >= 0 && m.AddedRows() >= 0 && m.ExistingRows() >= 0 {
		subject.Rows = new(m.AddedRows() + m.ExistingRows())
	}
	return subject
}
