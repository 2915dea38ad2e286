package history

import (
	"path"

	"github.com/apache/iceberg-go/table"
)

// NearestStatistics returns the statistics of a snapshot or of its nearest ancestor that has any.
func NearestStatistics(meta table.Metadata, id *int64) *table.StatisticsFile {
	bySnapshot := map[int64]*table.StatisticsFile{}
	for file := range meta.Statistics() {
		bySnapshot[file.SnapshotID] = &file
	}
	if len(bySnapshot) == 0 || id == nil {
		return nil
	}

	for s := range Ancestry(meta, meta.SnapshotByID(*id)) {
		if file := bySnapshot[s.SnapshotID]; file != nil {
			return file
		}
	}
	return nil
}

// StatisticsAreCurrent reports whether an ancestor's statistics were computed for the rows and the
// schema of snap.
func StatisticsAreCurrent(meta table.Metadata, file table.StatisticsFile, snap *table.Snapshot) bool {
	for ancestor, rowsAdded := range RowPreservingAncestry(meta, snap) {
		if !rowsAdded && ancestor.SnapshotID == file.SnapshotID {
			sameSchema := ancestor.SchemaID != nil && snap.SchemaID != nil && *ancestor.SchemaID == *snap.SchemaID

			return sameSchema && !HasStaleStatistics(ancestor, file)
		}
	}

	return false
}

// HasStaleStatistics reports whether snap inherited file although the file does not describe it.
func HasStaleStatistics(snap *table.Snapshot, file table.StatisticsFile) bool {
	return snap.Summary != nil && snap.Summary.Properties[KeyStaleStatistics] == path.Base(file.StatisticsPath)
}

// StatisticsFile is a file of table statistics or of partition statistics.
type StatisticsFile struct {
	SnapshotID int64
	Path       string
	Bytes      int64
}

// StatisticsFiles returns the statistics files of all snapshots. Several snapshots can have the same file.
func StatisticsFiles(meta table.Metadata) (files []StatisticsFile) {
	for s := range meta.Statistics() {
		files = append(files, StatisticsFile{s.SnapshotID, s.StatisticsPath, s.FileSizeInBytes})
	}
	for s := range meta.PartitionStatistics() {
		files = append(files, StatisticsFile{s.SnapshotID, s.StatisticsPath, s.FileSizeInBytes})
	}
	return files
}
