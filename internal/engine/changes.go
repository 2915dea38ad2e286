package engine

import (
	"context"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/manifest"
)

// FileChanges lists the files that a commit removes and adds. SnapshotID is the snapshot that the
// changes apply to, Remove is a []iceberg.DataFile, and Add is a []AddedFile.
type FileChanges = manifest.FileChanges

// AddedFile is a file that a commit adds. File is its iceberg.DataFile. Sequence points to its data
// sequence number, or is nil if the file inherits the commit's.
type AddedFile = manifest.AddedFile

// Changes returns the file changes that commit checked results, ignoring failed results. Inputs and
// unused deletes are removed, and outputs are added. The outputs get the data sequence number of the
// snapshot that was read, so that later equality deletes still apply to them.
func Changes(results []Result, checked CheckResult) FileChanges {
	changes := FileChanges{SnapshotID: checked.SnapshotID}
	for _, res := range results {
		if res.Err != nil {
			continue
		}
		for _, f := range res.Group.Files {
			changes.Remove = append(changes.Remove, f.Data)
		}
		for _, df := range res.Outputs {
			changes.Add = append(changes.Add, AddedFile{File: df, Sequence: &checked.SequenceNumber})
		}
		for _, df := range res.Deletes {
			changes.Add = append(changes.Add, AddedFile{File: df})
		}
	}
	changes.Remove = append(changes.Remove, checked.UnusedDeletes...)
	return changes
}

// Stage writes the manifests and the manifest list of a snapshot that applies changes to tbl, and
// adds summary, which may be nil, to the snapshot summary. It returns the requirements and updates
// to pass to the catalog's CommitTable. If they are never committed, the files become orphans.
//
// If the catalog reports a conflict, reload the table, call [tableplan.Refresh] and
// [Rewriter.Rebase], and stage again. If the outcome of a commit is unknown, do not delete any file.
func Stage(ctx context.Context, tbl *table.Table, changes FileChanges, summary iceberg.Properties) (table.TableCommit, error) {
	return manifest.Replace(ctx, tbl, changes, summary)
}
