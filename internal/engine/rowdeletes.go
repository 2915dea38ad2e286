package engine

import (
	"context"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/deletefile"
	"compactor/internal/iceberg/manifest"
	"compactor/internal/iceberg/snapshot"
	"compactor/internal/store/tableio"
)

// RowDeletes are the delete files that remove a fixed set of rows from one live data file. The zero value has none yet.
type RowDeletes struct {
	// Changes commits the deletes.
	Changes manifest.FileChanges

	version int              // the table's format version
	merged  snapshot.Applied // the position-based deletes of the data file, which a deletion vector includes
}

// Write writes deletes for the given rows of f, which must be live in the target. A repeated call for the same
// rows keeps the files of the previous call if they are still valid.
func (d *RowDeletes) Write(ctx context.Context, to DeleteTarget, f snapshot.File, rows *deletefile.Bitmap) error {
	version := to.Table.Metadata().Version()
	current := snapshot.Applied{Vector: f.Applied.Vector, Positional: f.Applied.Positional}
	if isOutdated := d.version != version || (version >= 3 && !sameDeletes(d.merged, current)); isOutdated {
		written := RowDeletes{version: version, merged: current}
		rb := rebaser{tbl: to.Table, storage: to.Storage}
		positions := deletefile.Positions{f.Data.FilePath(): rows.Positions()}
		if err := rb.deleteFromLiveFiles(ctx, to.Head, []iceberg.DataFile{f.Data}, positions, &written.Changes); err != nil {
			return err
		}
		*d = written
	}
	d.Changes.Operation = deleteOperation(to.Table)
	return nil
}

// DeleteTarget is the version of a table for which RowDeletes are written.
type DeleteTarget struct {
	Table   *table.Table
	Head    *snapshot.Snapshot // of Table; it must include the data file and its deletes
	Storage *tableio.Storage
}
