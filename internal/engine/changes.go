package engine

import (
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
