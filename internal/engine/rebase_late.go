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
// late has the positions of those rows by input path. Each result with such an input must pass CanRebaseLateDeletes.
// RebaseLateDeletes writes deletes for the same rows of the outputs, and returns the changes that commit them on head,
// the current snapshot of tbl.
//
//nolint:revive // Each of the six parameters is a separate input.
func RebaseLateDeletes(ctx context.Context, tbl *table.Table, files *tableio.Files, head *snapshot.Snapshot, results []Result, late deletefile.Positions) (manifest.FileChanges, error) {
	changes := manifest.FileChanges{SnapshotID: head.ID, Operation: deleteOperation(tbl)}
	storage, err := files.Open(ctx, tbl)
	if err != nil {
		return changes, err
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

		if tbl.Metadata().Version() >= 3 {
			replaced, err := rb.addCurrentDeletes(ctx, head, positions)
			if err != nil {
				return changes, err
			}
			changes.Remove = append(changes.Remove, replaced...)
		}
		written, err := rb.writeDeletes(ctx, results[i].Outputs, positions)
		if err != nil {
			return changes, err
		}
		for _, df := range written {
			changes.Add = append(changes.Add, manifest.AddedFile{File: df})
		}
	}
	return changes, nil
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
