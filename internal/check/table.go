package check

import (
	"math"
	"strings"
	"time"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/zeebo/xxh3"

	"compactor/internal/iceberg/manifest"
	"compactor/internal/iceberg/partition"
)

func snapshotsByID(tbl *table.Table) map[int64]*table.Snapshot {
	all := tbl.Metadata().Snapshots()
	out := make(map[int64]*table.Snapshot, len(all))
	for i := range all {
		out[all[i].SnapshotID] = &all[i]
	}
	return out
}

// describeSnapshot returns what the table still knows about a snapshot.
func (c *checker) describeSnapshot(id int64) *Snapshot {
	s := c.snapshots[id]
	if s == nil {
		return &Snapshot{ID: id}
	}

	out := &Snapshot{ID: id, At: new(time.UnixMilli(s.TimestampMs).UTC())}
	switch {
	case summaryValue(s, "engine-name") != "":
		out.Engine = strings.TrimSpace(summaryValue(s, "engine-name") + " " + summaryValue(s, "engine-version"))
	case summaryValue(s, "flink.job-id") != "":
		out.Engine = "flink"
	case summaryValue(s, "spark.app.id") != "":
		out.Engine = "spark"
	case summaryValue(s, "trino_query_id") != "":
		out.Engine = "trino"
	case summaryValue(s, "kafka.connect.commit-id") != "":
		out.Engine = "kafka-connect"
	}
	return out
}

// isRewrite reports whether a snapshot has the operation replace, and its parent is retained.
func (c *checker) isRewrite(id int64) bool {
	s := c.snapshots[id]
	return s != nil && s.Summary != nil && s.Summary.Operation == table.OpReplace && s.ParentSnapshotID != nil && c.snapshots[*s.ParentSnapshotID] != nil
}

func summaryValue(s *table.Snapshot, key string) string {
	if s.Summary == nil {
		return ""
	}
	return s.Summary.Properties[key]
}

// specOf returns the partition spec of a data file. It returns nil for an unsupported spec or a delete file.
func (c *checker) specOf(df iceberg.DataFile) *iceberg.PartitionSpec {
	if spec, supported := c.specs[df.SpecID()]; supported && df.ContentType() == iceberg.EntryContentData {
		return &spec
	}
	return nil
}

func (c *checker) partitionOf(df iceberg.DataFile) string {
	return partition.Key(c.specs[df.SpecID()], df.Partition())
}

func (c *checker) placementOf(df iceberg.DataFile, sequence int64) placement {
	return placement{uint32(xxh3.HashString(c.partitionOf(df))), uint32(min(sequence, math.MaxUint32))}
}

func (c *checker) entrySubject(e liveEntry) Finding {
	subject := Finding{FileType: DataFile, File: e.File, Rows: new(e.file.Count()), AddedBy: c.describeSnapshot(e.snapshotID), Entries: []Entry{e.Entry}}
	subject.RecordedSize, subject.isRewrite = e.file.FileSizeBytes(), c.isRewrite(e.snapshotID)
	if table.IsDeletionVector(e.file) {
		subject.FileType = DeletionVector
	} else if e.file.ContentType() != iceberg.EntryContentData {
		subject.FileType = DeleteFile
	}
	if spec, supported := c.specs[e.file.SpecID()]; supported {
		subject.Partition = partition.Name(spec, c.schema, e.file)
	}
	return subject
}

func (c *checker) manifestSubject(m iceberg.ManifestFile) Finding {
	subject := Finding{FileType: Manifest, File: m.FilePath(), RecordedSize: m.Length(), AddedBy: c.describeSnapshot(m.SnapshotID())}
	subject.listsDeletes = m.ManifestContent() == iceberg.ManifestContentDeletes
	subject.isEmpty = manifest.HasNoLiveEntries(m)
	subject.isRewrite = !subject.isEmpty && c.isRewrite(m.SnapshotID())
	if m.AddedDataFiles() >= 0 && m.AddedRows() >= 0 && m.ExistingRows() >= 0 {
		subject.Rows = new(m.AddedRows() + m.ExistingRows())
	}
	return subject
}
