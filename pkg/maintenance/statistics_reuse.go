package maintenance

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"iter"
	"slices"

	"github.com/apache/datasketches-go/theta"
	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/branchview"
	"compactor/internal/iceberg/manifest"
	"compactor/internal/statistics"
	"compactor/internal/tableio"
)

// reusableStatistics are existing statistics that new statistics can build on.
type reusableStatistics struct {
	table.StatisticsFile

	rowsAdded bool // rows were appended after the statistics were computed
}

// findReusable returns the statistics of head or of its nearest ancestor that has any. It returns nil if
// rows were removed since that snapshot, or if the statistics lack a column.
func (s *statisticsStep) findReusable(meta table.Metadata, head *table.Snapshot) *reusableStatistics {
	for snap, rowsAdded := range rowPreservingAncestry(meta, head) {
		for file := range meta.Statistics() {
			if file.SnapshotID != snap.SnapshotID || hasStaleStatistics(snap, file) {
				continue
			}
			if !s.coversAllColumns(meta, snap, file) {
				return nil
			}
			return &reusableStatistics{file, rowsAdded}
		}
	}
	return nil
}

// rowPreservingAncestry yields head and the ancestors whose rows head still has, each with whether rows
// were appended since.
func rowPreservingAncestry(meta table.Metadata, head *table.Snapshot) iter.Seq2[*table.Snapshot, bool] {
	return func(yield func(*table.Snapshot, bool) bool) {
		var child *table.Snapshot
		rowsAdded := false
		for s := range branchview.Ancestry(meta, head) {
			if child != nil && !keepsRowsOf(child.Summary, s.Summary) || !yield(s, rowsAdded) {
				return
			}
			child, rowsAdded = s, rowsAdded || s.Summary != nil && s.Summary.Operation == table.OpAppend
		}
	}
}

// keepsRowsOf reports whether a snapshot still has all of its parent's rows. A compaction that applied
// deletes does not qualify, because its record count is lower.
func keepsRowsOf(child, parent *table.Summary) bool {
	if child == nil || parent == nil {
		return false
	}

	const records = "total-records"
	sameCount := child.Properties[records] != "" && child.Properties[records] == parent.Properties[records]
	return child.Operation == table.OpAppend || preservesRows(child) && sameCount
}

// coversAllColumns reports whether file has a sketch for every selected column in its current type.
// Sketches cannot be reused after type promotion.
func (s *statisticsStep) coversAllColumns(meta table.Metadata, snap *table.Snapshot, file table.StatisticsFile) bool {
	var snapSchema *iceberg.Schema
	for _, sc := range meta.Schemas() {
		if snap.SchemaID != nil && sc.ID == *snap.SchemaID {
			snapSchema = sc
		}
	}

	for _, f := range s.fields {
		sketchType := statistics.TypeOf(file, f.ID)
		if snapSchema != nil && sketchType == "" { // Other engines do not record the type.
			if old, has := snapSchema.FindFieldByID(f.ID); has {
				sketchType = old.Type.String()
			}
		}
		if _, counted := statistics.Distinct(file, f.ID); !counted || sketchType != f.Type.String() {
			return false
		}
	}
	return true
}

// loadSketches reads the sketches of previous statistics. It returns nil if all data files must be read:
// either the Puffin file is missing, or rows were added and its sketches may be incompatible with ours.
func (s *statisticsStep) loadSketches(ctx context.Context, tbl *table.Table, previous *reusableStatistics) (map[int]*theta.CompactSketch, error) {
	if previous == nil {
		return nil, nil
	}
	storage, err := tableio.Open(ctx, tbl)
	if err != nil {
		return nil, err
	}
	if s.file.Content, err = storage.ReadFile(previous.StatisticsPath); errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("read statistics: %w", err)
	}

	out := map[int]*theta.CompactSketch{}
	if previous.rowsAdded {
		if out, err = statistics.ReadSketches(s.file.Content); err != nil {
			s.Log.Info().Str("reason", err.Error()).Str("table", tableName(tbl)).Msg("cannot reuse existing statistics, reading all data files")
			return nil, nil
		}
	}
	s.rep.Statistics.ReusedFrom = &previous.SnapshotID
	return out, nil
}

// filesAddedSince returns the files that are not live in the snapshot with the given ID.
func filesAddedSince(ctx context.Context, tbl *table.Table, id int64, files []iceberg.DataFile) ([]iceberg.DataFile, error) {
	old, err := manifest.LiveDataFiles(ctx, tbl, tbl.SnapshotByID(id))
	inSnapshot := make(map[string]bool, len(old))
	for _, f := range old {
		inSnapshot[f.FilePath()] = true
	}
	return slices.DeleteFunc(files, func(f iceberg.DataFile) bool { return inSnapshot[f.FilePath()] }), err
}
