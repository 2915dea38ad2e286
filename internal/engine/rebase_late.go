package engine

import (
	"context"
	"maps"
	"slices"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/deletefile"
	"compactor/internal/iceberg/manifest"
	"compactor/internal/iceberg/snapshot"
	"compactor/internal/store/tableio"
)

// LostDelete is a position delete that a writer committed after its data file had been replaced.
type LostDelete struct {
	SnapshotID int64 // that added the delete
	DataFile   string
	Positions  []int64
}

// LostVectors returns the deletion vectors of lost that are in head. The commit that resolves lost removes them, because
// two writers may each have added a vector for the same data file, which makes the table invalid.
func LostVectors(head *snapshot.Snapshot, lost []LostDelete) (vectors []iceberg.DataFile) {
	writes := map[string][]int64{} // by data file
	for _, l := range lost {
		writes[l.DataFile] = append(writes[l.DataFile], l.SnapshotID)
	}
	for _, d := range head.Deletes.All {
		target := d.ReferencedFile(head.ByPath)
		if table.IsDeletionVector(d.File) && head.ByPath[target] == nil && slices.Contains(writes[target], d.SnapshotID) {
			vectors = append(vectors, d.File)
		}
	}
	return vectors
}

// CanRebaseLateDeletes reports whether [RebaseLateDeletes] can translate position deletes from the inputs of res to its
// outputs, after res has been committed. That requires that the output position of each input row is known, and that
// all outputs are still live in head. It is false if head is nil.
func (res *Result) CanRebaseLateDeletes(head *snapshot.Snapshot) bool {
	isGone := func(df iceberg.DataFile) bool { return head.ByPath[df.FilePath()] == nil }
	return head != nil && res.knowsPositions() && !slices.ContainsFunc(res.Outputs, isGone)
}

// RebaseLateDeletes applies late deletes to the outputs of results that are already committed. A late delete comes from
// a writer that read the table before the rewrite and committed after it, without validation. It names an input that
// has been replaced, so it has no effect, and the row survives in an output.
//
// Each result with an input that lost names must pass CanRebaseLateDeletes. RebaseLateDeletes writes deletes for the
// same rows of the outputs, and returns the changes that commit them on head, the current snapshot of tbl.
//
//nolint:revive // Each of the six parameters is a separate input.
func RebaseLateDeletes(ctx context.Context, tbl *table.Table, files *tableio.Files, head *snapshot.Snapshot, results []Result, lost []LostDelete) (manifest.FileChanges, error) {
	changes := manifest.FileChanges{SnapshotID: head.ID, Remove: LostVectors(head, lost), Operation: deleteOperation(tbl)}
	storage, err := files.Open(ctx, tbl)
	if err != nil {
		return changes, err
	}

	late := deletefile.Positions{}
	for _, l := range lost {
		late[l.DataFile] = append(late[l.DataFile], l.Positions...)
	}
	rb := rebaser{tbl: tbl, storage: storage}
	for i := range results {
		positions, err := rb.locateLateDeletes(ctx, &results[i], late)
		if err != nil {
			return changes, err
		}
		if len(positions) == 0 {
			continue
		}
		if err := rb.deleteFromLiveFiles(ctx, head, results[i].Outputs, positions, &changes); err != nil {
			return changes, err
		}
	}
	return changes, nil
}

// deleteFromLiveFiles writes deletes for rows of files, which are live in head and belong to one partition. It adds the
// delete files that a commit must add and remove to changes. It may modify rows.
func (rb rebaser) deleteFromLiveFiles(ctx context.Context, head *snapshot.Snapshot, files []iceberg.DataFile, rows deletefile.Positions, changes *manifest.FileChanges) error {
	if rb.tbl.Metadata().Version() >= 3 {
		replaced, err := rb.addCurrentDeletes(ctx, head, rows)
		if err != nil {
			return err
		}
		changes.Remove = append(changes.Remove, replaced...)
	}
	written, err := rb.writeDeletes(ctx, files, rows)
	for _, df := range written {
		changes.Add = append(changes.Add, manifest.AddedFile{File: df})
	}
	return err
}

// locateLateDeletes translates deleted rows of the inputs of res to positions in its outputs. late has the rows by
// input path, and may include files of other groups, which are ignored.
func (rb rebaser) locateLateDeletes(ctx context.Context, res *Result, late deletefile.Positions) (deletefile.Positions, error) {
	if !slices.ContainsFunc(res.Group.Files, func(f snapshot.File) bool { return late[f.Data.FilePath()] != nil }) {
		return deletefile.Positions{}, nil
	}
	if err := res.readOriginalDeletes(ctx, rb.storage); err != nil {
		return nil, err
	}

	deleted := maps.Clone(res.deletedAtRead)
	for path, original := range deleted {
		deleted[path] = fileDeletions{rows: original.rows.With(late[path])}
	}
	return res.outputPositions(deleted)
}

// addCurrentDeletes extends positions, the rows to delete by data file path, with the rows that head already deletes by
// position from the same files. That is necessary because a new deletion vector supersedes all such deletes. It returns
// the deletion vectors and file-scoped position delete files that the commit must remove.
func (rb rebaser) addCurrentDeletes(ctx context.Context, head *snapshot.Snapshot, positions deletefile.Positions) (replaced []iceberg.DataFile, _ error) {
	var files []snapshot.File
	for path := range positions {
		applied, err := head.Deletes.ForFile(head.ByPath[path])
		if err != nil {
			return nil, err
		}
		files = append(files, snapshot.File{Data: head.ByPath[path].File, Applied: applied})
		replaced = append(replaced, head.Deletes.FileScoped(path)...)
	}

	current, err := readDeletedRows(ctx, rb.storage, files, auditDeletes)
	for path, rows := range current {
		positions[path] = rows.With(positions[path]).Positions()
	}
	return replaced, err
}
