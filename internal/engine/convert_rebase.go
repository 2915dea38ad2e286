package engine

import (
	"context"
	"slices"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/deletefile"
	"compactor/internal/iceberg/history"
	"compactor/internal/iceberg/manifest"
	"compactor/internal/iceberg/snapshot"
	"compactor/internal/planner"
	"compactor/internal/store/tableio"
)

// Rebase returns the changes that commit c on head, a plan of the current snapshot of tbl. They remove
// the equality deletes that c and covered make unnecessary. covered must have been advanced to the
// snapshot that was converted. No keys are read again.
//
//   - New data files and new equality deletes are left alone.
//   - A deletion vector that another writer has added is merged into the new vector.
//   - The deletes of a removed data file are dropped. Its replacement keeps the equality deletes it needs.
//   - After a rollback or a format upgrade, the error wraps ErrChanged.
func (c *Conversion) Rebase(ctx context.Context, tbl *table.Table, files *tableio.Files, head *planner.Plan, covered *snapshot.Coverage) (manifest.FileChanges, error) {
	switch {
	case head.Snapshot == nil:
		return manifest.FileChanges{}, changedErrorf("the table can no longer be rewritten: %s", head.Reason)
	case !covered.HoldsIn(tbl):
		return manifest.FileChanges{}, changedErrorf("the converted snapshot is no longer in the table's history")
	case tbl.Metadata().Version() != c.version:
		return manifest.FileChanges{}, changedErrorf("the table's format version has changed")
	}
	if err := c.rebaseOutputs(ctx, tbl, files, head); err != nil {
		return manifest.FileChanges{}, err
	}

	converted, err := covered.CoveredDeletes(tbl, head.Snapshot, c.Covered)
	if err != nil {
		return manifest.FileChanges{}, err
	}

	changes := manifest.FileChanges{SnapshotID: head.SnapshotID, Remove: converted, Operation: deleteOperation(tbl)}
	if !head.Snapshot.HasEqualityDeletesSince(tbl, head.Request.Options.Now.Add(-history.MaxJobDuration)) {
		changes.Operation = table.OpReplace // Every running rewrite has read the equality deletes, and every stream skips a replace.
	}

	added := make(map[iceberg.DataFile]bool)
	for _, o := range c.outputs {
		if !added[o.deletes] {
			added[o.deletes] = true
			changes.Add = append(changes.Add, manifest.AddedFile{File: o.deletes})
		}
		if table.IsDeletionVector(o.deletes) {
			changes.Remove = append(changes.Remove, head.Snapshot.Deletes.FileScoped(o.file.Data.FilePath())...)
		}
	}
	return changes, nil
}

// deleteOperation returns the operation of a snapshot that converts recent deletes. It must not be replace: a rewrite
// by Iceberg Java relies on newer equality deletes to stay, and looks for new position deletes only in
// overwrite and delete snapshots. It would commit, and restore the deleted rows. For the same reason,
// the new files must have the sequence number of their commit.
//
// Spark's streaming reader skips each of the two operations only on request. A reader that gets past any
// such snapshot of the branch also gets past the latest, so its operation is the safest choice.
func deleteOperation(tbl *table.Table) table.Operation {
	for _, s := range history.Current(tbl.Metadata()) {
		if s.Summary != nil && (s.Summary.Operation == table.OpOverwrite || s.Summary.Operation == table.OpDelete) {
			return s.Summary.Operation
		}
	}
	return table.OpOverwrite
}

// rebaseOutputs drops the outputs of removed data files, and replaces outdated deletion vectors.
func (c *Conversion) rebaseOutputs(ctx context.Context, tbl *table.Table, files *tableio.Files, head *planner.Plan) error {
	var valid []convertedFile
	var outdated []snapshot.File
	for _, o := range c.outputs {
		path := o.file.Data.FilePath()
		live := head.Snapshot.ByPath[path]
		if live == nil {
			continue
		}
		// The new deletes would apply to the new entry, although the equality deletes do not.
		if live.Sequence != o.file.SequenceNumber || head.Snapshot.IsDuplicate(path) {
			return changedErrorf("data file %s was added again", path)
		}

		current, err := head.Snapshot.Deletes.ForFile(live)
		if err != nil {
			return err
		}
		current.Equality, o.file.Applied.Equality = nil, nil
		if table.IsDeletionVector(o.deletes) && !sameDeletes(current, o.file.Applied) {
			o.file.Applied = current
			outdated = append(outdated, o.file)
		} else {
			valid = append(valid, o)
		}
	}

	merged, err := c.mergeVectors(ctx, tbl, files, outdated)
	if err == nil {
		c.outputs = slices.Concat(valid, merged)
	}
	return err
}

// mergeVectors writes the union of each file's current deletes and the vector that c has for it.
func (c *Conversion) mergeVectors(ctx context.Context, tbl *table.Table, files *tableio.Files, inputs []snapshot.File) (outputs []convertedFile, err error) {
	w, err := newConversionWriter(ctx, tbl, files)
	if err != nil {
		return nil, err
	}
	deleted, err := readDeletedRows(ctx, w.storage, inputs, auditDeletes)
	if err != nil {
		return nil, err
	}
	for _, o := range c.outputs {
		if rows := deleted[o.file.Data.FilePath()]; rows != nil {
			if err := deletefile.AddVectors(w.storage, []iceberg.DataFile{o.deletes}, rows); err != nil {
				return nil, err
			}
		}
	}

	for _, partition := range splitByPartition(inputs) {
		written, err := w.write(ctx, partition.Files, deleted)
		if err != nil {
			return nil, err
		}
		outputs = append(outputs, written...)
	}
	return outputs, nil
}
