package engine

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/snapshot"
	"compactor/internal/planner"
)

// mergedPartition is a finished merge of delete files: the new files added replace the delete files of source.
type mergedPartition struct {
	source *planner.PartitionDeletes
	added  []iceberg.DataFile
}

// Rebase returns a version of d that can be committed on head, a plan of the current snapshot of tbl. It reuses the
// files that d has written, and merges nothing again. It takes the list Unused from head.
//
// New data files, equality deletes and position delete files do not affect a merge. If another writer has changed the
// merged delete files, their data files or the format version, that merge is dropped, and counts as Remaining. The
// caller must delete the files that are no longer in Added.
func (d DeleteRewrite) Rebase(ctx context.Context, tbl *table.Table, head *planner.Plan) (DeleteRewrite, error) {
	out := newDeleteRewrite(tbl, head)
	if head.Snapshot == nil {
		return out, nil
	}
	storage, err := tbl.FS(ctx)
	if err != nil {
		return out, fmt.Errorf("open storage of table: %w", err)
	}
	if err := (unusedDeleteFinder{live: head.Snapshot, storage: storage}).check(ctx, out.Unused); err != nil {
		return out, err
	}

	// Keep a merge only if repeating it in the new snapshot would give the same result.
	var sources []*planner.PartitionDeletes
	for _, p := range d.partitions {
		sources = append(sources, p.source)
	}
	for i, current := range planner.RefreshMerges(tbl, head, sources) {
		if current != nil && d.version == out.version && maps.Equal(mergeInputs(d.snapshot, sources[i]), mergeInputs(head.Snapshot, current)) {
			out.replace(current, d.partitions[i].added)
		}
	}

	out.Remaining = d.Remaining + len(d.partitions) - len(out.partitions)
	out.omitMergedFromUnused()
	return out, nil
}

// mergeInput describes a delete file or a data file by the attributes that affect the result of merging position
// deletes.
type mergeInput struct {
	path      string
	sequence  int64
	hasVector bool // the data file has a deletion vector
}

// mergeInputs returns everything in the snapshot live that determines the result of the merge s: its delete files, and
// the data files that they can apply to. A merge is still valid in a later snapshot that gives the same set. The data
// files matter because a merge drops the records of files that are not live or that have a deletion vector.
func mergeInputs(live *snapshot.Snapshot, s *planner.PartitionDeletes) map[mergeInput]bool {
	inputs := make(map[mergeInput]bool)
	newest := newestSequence(s.Deletes)
	for _, e := range s.Deletes {
		inputs[mergeInput{path: e.Path(), sequence: e.Sequence}] = true
	}

	for _, e := range s.Data {
		if e.Sequence <= newest {
			hasVector := slices.ContainsFunc(live.Deletes.FileScoped(e.Path()), table.IsDeletionVector)
			inputs[mergeInput{e.Path(), e.Sequence, hasVector}] = true
		}
	}
	return inputs
}
