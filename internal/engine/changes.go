package engine

import (
	"compactor/internal/iceberg/manifest"
)

// Changes returns the file changes that commit checked results, ignoring failed results. Inputs and
// unused deletes are removed, and outputs are added. The outputs get the data sequence number of the
// snapshot that was read, so that later equality deletes still apply to them.
func Changes(results []Result, checked CheckResult) manifest.FileChanges {
	changes := manifest.FileChanges{SnapshotID: checked.SnapshotID}
	for _, res := range results {
		if res.Err != nil {
			continue
		}
		for _, f := range res.Group.Files {
			changes.Remove = append(changes.Remove, f.Data)
		}
		for _, df := range res.Outputs {
			changes.Add = append(changes.Add, manifest.AddedFile{File: df, Sequence: &checked.SequenceNumber})
		}
		for _, df := range res.Deletes {
			changes.Add = append(changes.Add, manifest.AddedFile{File: df})
		}
	}
	changes.Remove = append(changes.Remove, checked.UnusedDeletes...)
	return changes
}
