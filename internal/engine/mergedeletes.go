package engine

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/apache/iceberg-go/table/dv"
	"github.com/google/uuid"

	"compactor/internal/engine/datafile"
	"compactor/internal/iceberg/deletefile"
	"compactor/internal/iceberg/manifest"
	"compactor/internal/iceberg/property"
	"compactor/internal/iceberg/snapshot"
	"compactor/internal/outcome"
	"compactor/internal/parallel"
	"compactor/internal/parquet"
	"compactor/internal/planner"
	"compactor/internal/store/tableio"
)

const (
	// maxMergeBytes limits the total size of the delete files that one call of RewriteDeletes merges. The first merge
	// may exceed it.
	maxMergeBytes = 256 << 20
	// deleteWriters is the number of delete files of a partition that are written concurrently.
	deleteWriters = 8
)

// DeleteRewrite is the uncommitted result of [RewriteDeletes]: a change that removes and merges delete files, and
// touches no data file. It preserves the set of deleted rows.
type DeleteRewrite struct {
	// SnapshotID is the snapshot on which the change can be committed.
	SnapshotID int64
	// Unused are the delete files that are removed because they apply to no data file.
	Unused []iceberg.DataFile
	// Merged are the position delete files that are removed, and Added are the new files that replace them.
	Merged, Added []iceberg.DataFile
	// Skipped lists the delete files that prevented a merge, because they are missing, corrupt or unsupported.
	Skipped []SkippedFile
	// Remaining is the number of merges deferred to a later call.
	Remaining int

	// created has the paths of all files that RewriteDeletes created, so that they can be deleted after a failure.
	created []string

	// version is the table's format version when the merges were written. A rebase drops them if it has changed.
	version    int
	snapshot   *snapshot.Snapshot // the snapshot of SnapshotID, which Rebase compares with the new one
	partitions []mergedPartition
}

func newDeleteRewrite(tbl *table.Table, planned *planner.Plan) DeleteRewrite {
	return DeleteRewrite{
		SnapshotID: planned.SnapshotID, Unused: planned.Unused,
		version: tbl.Metadata().Version(), snapshot: planned.Snapshot,
	}
}

// Empty reports whether there is nothing to commit.
func (d DeleteRewrite) Empty() bool { return len(d.Unused)+len(d.Merged) == 0 }

// Changes returns the files that the commit of d removes and adds. A new file gets the highest data sequence number of
// the files it replaces. That cannot delete further rows, because the new file references only data files that the old
// files applied to.
func (d DeleteRewrite) Changes() manifest.FileChanges {
	changes := manifest.FileChanges{SnapshotID: d.SnapshotID}
	changes.Remove = append(append(changes.Remove, d.Unused...), d.Merged...)
	for _, p := range d.partitions {
		sequence := newestSequence(p.source.Deletes)
		for _, df := range p.added {
			changes.Add = append(changes.Add, manifest.AddedFile{File: df, Sequence: &sequence})
		}
	}
	return changes
}

// RewriteDeletes prepares a commit that tidies up the delete files of the plan's snapshot, which must be the current
// snapshot of tbl. The commit removes the delete files that apply to no data file. It also replaces the position delete
// files in merges, which must come from the same plan, with merged ones. From format version 3, position deletes become
// deletion vectors. Repeated records, and those for data files or rows that do not exist, are dropped.
//
// Merges beyond a size limit are deferred, and counted in the result's Remaining. A merge with a missing, corrupt or
// unsupported delete file is left out, and that file is listed in Skipped.
//
// The new files are read back and compared with the old files, and a mismatch wraps outcome.ErrIntegrity. On any error
// or cancellation, the new files are deleted. The table is not changed. The caller must delete the files that are
// created through files and that it does not commit.
func RewriteDeletes(ctx context.Context, tbl *table.Table, files *tableio.Files, planned *planner.Plan, merges planner.Merges) (DeleteRewrite, error) {
	out := newDeleteRewrite(tbl, planned)
	if snap := tbl.CurrentSnapshot(); snap == nil || snap.SnapshotID != planned.SnapshotID {
		return out, fmt.Errorf("rewrite deletes of snapshot %d: it is not the table's current snapshot", planned.SnapshotID)
	}

	files = files.Part(tableio.UploadBudget{})
	storage, err := files.Open(ctx, tbl)
	if err != nil {
		return out, err
	}

	// Removing a delete file that is still needed would restore rows, so confirm the plan's list independently.
	unused := unusedDeleteFinder{live: planned.Snapshot, storage: storage}
	if err := unused.check(ctx, out.Unused); err != nil || len(merges.Partitions) == 0 {
		return out, err
	}

	// After the merge, make sure that no path whose records it dropped belongs to a live data file with a corrupt
	// manifest entry.
	m := &deleteMerger{tbl: tbl, plan: planned, storage: storage}
	err = m.mergeAll(ctx, merges, &out)
	if err == nil {
		err = unused.checkUnknownPaths(ctx, newFileSet(out.Merged))
	}
	out.created = files.Created()
	if err != nil {
		_, removeErr := files.Remove(ctx, tbl, out.created)
		return out, errors.Join(err, removeErr)
	}
	return out, nil
}

// deleteMerger merges the position delete files of a partition into new delete files. Rebases and conversions also
// write their delete files with its write method, for which the field plan may be nil.
type deleteMerger struct {
	tbl     *table.Table
	plan    *planner.Plan
	storage *tableio.Storage
}

// mergeAll executes merges and records them in out. It stops before the delete files exceed maxMergeBytes, but does at
// least one merge, and counts the rest in out.Remaining. A merge with an unusable delete file is reported in
// out.Skipped, and the others continue.
func (m *deleteMerger) mergeAll(ctx context.Context, merges planner.Merges, out *DeleteRewrite) error {
	var bytes int64
	for i, s := range merges.Partitions {
		if bytes > 0 && bytes+s.Bytes() > maxMergeBytes {
			merges.Partitions, out.Remaining = merges.Partitions[:i], len(merges.Partitions)-i
			break
		}
		bytes += s.Bytes()
	}

	added := make([][]iceberg.DataFile, len(merges.Partitions))
	skipped := make([]SkippedFile, len(merges.Partitions))
	err := parallel.ForEach(ctx, merges.Concurrency(), merges.Partitions, func(ctx context.Context, i int, s *planner.PartitionDeletes) (err error) {
		added[i], err = m.mergePartition(ctx, s)
		skipped[i] = SkippedFile{File: findUnusableDelete(s, err), Err: err}
		if err != nil && skipped[i].File == nil {
			return fmt.Errorf("merge delete files, starting with %s: %w", s.Deletes[0].Path(), err)
		}
		return nil
	})
	if err != nil {
		return err
	}

	for i, s := range merges.Partitions {
		if skipped[i].Err == nil {
			out.replace(s, added[i])
		} else {
			out.Skipped = append(out.Skipped, skipped[i])
		}
	}
	out.omitMergedFromUnused()
	return nil
}

// findUnusableDelete returns the delete file of s that is missing, corrupt or unsupported according to err, the error
// of merging s. It returns nil if err is nil or has another cause.
func findUnusableDelete(s *planner.PartitionDeletes, err error) iceberg.DataFile {
	if bad, isNamed := errors.AsType[*parquet.FileError](err); isNamed && datafile.IsUnusable(err) {
		if i := slices.IndexFunc(s.Deletes, func(d *snapshot.Entry) bool { return d.Path() == bad.Path }); i >= 0 {
			return s.Deletes[i].File
		}
	}
	return nil
}

// omitMergedFromUnused removes the files in d.Merged from d.Unused, so that the commit does not remove a file twice.
func (d *DeleteRewrite) omitMergedFromUnused() {
	merged := newFileSet(d.Merged)
	d.Unused = slices.DeleteFunc(slices.Clone(d.Unused), func(df iceberg.DataFile) bool { return merged[df] })
}

// mergePartition merges the delete files of s, verifies the result, and returns the new delete files. There are none if
// the old files delete no live row.
func (m *deleteMerger) mergePartition(ctx context.Context, s *planner.PartitionDeletes) ([]iceberg.DataFile, error) {
	rows, err := m.readPositions(ctx, s)
	if err != nil {
		return nil, err
	}
	added, err := m.write(ctx, s, rows)
	if err != nil {
		return nil, err
	}
	return added, m.verify(ctx, s, added)
}

// replace records in d that the new delete files added replace the delete files of s.
func (d *DeleteRewrite) replace(s *planner.PartitionDeletes, added []iceberg.DataFile) {
	d.partitions = append(d.partitions, mergedPartition{s, added})

	d.Merged = append(d.Merged, snapshot.Files(s.Deletes)...)
	d.Added = append(d.Added, added...)
}

// newestSequence returns the highest data sequence number of entries.
func newestSequence(entries []*snapshot.Entry) (newest int64) {
	for _, e := range entries {
		newest = max(newest, e.Sequence)
	}
	return newest
}

// files returns the data files of s in the form that readDeletedRows takes. The position deletes of each file are
// limited to those that s merges. Files that have a deletion vector are omitted, because the vector supersedes position
// deletes.
func (m *deleteMerger) files(s *planner.PartitionDeletes) ([]snapshot.File, error) {
	merged := newFileSet(snapshot.Files(s.Deletes))
	var out []snapshot.File
	for _, data := range s.Data {
		applied, err := m.plan.Snapshot.Deletes.ForFile(data)
		if err != nil {
			return nil, err
		}
		if applied.Vector == nil {
			applied.Positional = slices.DeleteFunc(slices.Clone(applied.Positional), func(d *snapshot.Entry) bool { return !merged[d.File] })
			out = append(out, snapshot.File{Data: data.File, Applied: applied})
		}
	}
	return out, nil
}

// readPositions returns the rows that the delete files of s remove, by data file path. It ignores records for rows and
// data files that do not exist.
func (m *deleteMerger) readPositions(ctx context.Context, s *planner.PartitionDeletes) (deletefile.Positions, error) {
	files, err := m.files(s)
	if err != nil {
		return nil, err
	}
	deleted, err := readDeletedRows(ctx, m.storage, files, writerDeletes)
	if err != nil {
		return nil, err
	}

	out := make(deletefile.Positions)
	for path, rows := range deleted {
		if rows.Count > 0 {
			out[path] = rows.Positions()
		}
	}
	return out, nil
}

// verify checks that the new delete files added remove exactly the rows that the delete files of s do, and have no
// further records. It uses another reader than the merge did. After a mismatch, the error wraps outcome.ErrIntegrity.
func (m *deleteMerger) verify(ctx context.Context, s *planner.PartitionDeletes, added []iceberg.DataFile) error {
	files, err := m.files(s)
	if err != nil {
		return err
	}
	before, err := readDeletedRows(ctx, m.storage, files, auditDeletes)
	if err != nil {
		return err
	}

	for i := range files {
		files[i].Applied = deletesForPath(added, files[i].Data.FilePath())
	}
	after, err := readDeletedRows(ctx, m.storage, files, auditDeletes)
	if err != nil {
		return err
	}

	var entries, rows int64
	for _, df := range added {
		entries += df.Count()
	}
	for path, old := range before {
		if !old.Equal(after[path]) {
			return fmt.Errorf("%w: the new deletes of data file %s differ from the old deletes", outcome.ErrIntegrity, path)
		}
		rows += old.Count
	}
	if rows != entries {
		return fmt.Errorf("%w: the new deletes have %d entries for %d rows", outcome.ErrIntegrity, entries, rows)
	}
	return nil
}

// write writes delete files for rows, whose data files belong to the partition of s, and returns them. From format
// version 3, each data file gets a deletion vector. Before that, each gets its own position delete file if s.FileScoped
// or the table's delete granularity asks for it, and otherwise they share one. A delete file inherits the encryption of a
// data file that it applies to, because it has the same readers.
func (m *deleteMerger) write(ctx context.Context, s *planner.PartitionDeletes, rows deletefile.Positions) ([]iceberg.DataFile, error) {
	paths := slices.Sorted(maps.Keys(rows))
	switch {
	case len(paths) == 0:
		return nil, nil
	case m.tbl.Metadata().Version() >= 3:
		vectors := make([]iceberg.DataFile, len(paths))
		err := parallel.ForEach(ctx, deleteWriters, paths, func(ctx context.Context, i int, path string) (err error) {
			vectors[i], err = m.writeVector(ctx, s, path, rows[path])
			return err
		})
		return vectors, err
	case !s.FileScoped && !property.HasFileGranularity(m.tbl):
		df, err := m.writeParquet(ctx, s, rows, paths)
		return []iceberg.DataFile{df}, err
	}

	out := make([]iceberg.DataFile, len(paths))
	return out, parallel.ForEach(ctx, deleteWriters, paths, func(ctx context.Context, i int, path string) (err error) {
		out[i], err = m.writeParquet(ctx, s, rows, []string{path})
		return err
	})
}

// newPath returns a unique path for a new delete file in the table's data directory. The path ends with name.
func (m *deleteMerger) newPath(name string) string {
	return property.DataLocation(m.tbl.Metadata(), uuid.NewString()+name)
}

// writeVector writes the deletion vector of one data file.
func (m *deleteMerger) writeVector(ctx context.Context, s *planner.PartitionDeletes, path string, positions []int64) (iceberg.DataFile, error) {
	vector := deletefile.Vector{DataPath: path, Deleted: dv.NewRoaringPositionBitmap(), Neighbor: s.Data[0].File}
	for _, pos := range positions {
		vector.Deleted.Set(uint64(pos))
	}
	return vector.Write(ctx, m.storage.DerivedFrom(path), m.newPath("-deletes.puffin"))
}

// writeParquet writes one position delete file for paths, sorted by path and position as the
// specification requires.
func (m *deleteMerger) writeParquet(ctx context.Context, s *planner.PartitionDeletes, rows deletefile.Positions, paths []string) (iceberg.DataFile, error) {
	location := m.newPath("-deletes" + planner.MergedSuffix)
	compression, _ := property.DeleteCompression(m.tbl.Properties()) // property.Warnings reports unsupported values.
	opts, err := datafile.BaseOptions(compression)
	if err != nil {
		return nil, err
	}
	file, err := deletefile.EncodePositions(ctx, rows, paths, opts)
	if err != nil {
		return nil, fmt.Errorf("encode position deletes %s: %w", location, err)
	}
	if err := m.storage.DerivedFrom(paths[0]).WriteFile(location, file.Content); err != nil {
		return nil, fmt.Errorf("write position deletes %s: %w", location, err)
	}
	return file.Describe(location, s.Spec, s.Data[0].File.Partition())
}
