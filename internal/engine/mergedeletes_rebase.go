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

// mergedPartition is the merge of one partition's position deletes.
type mergedPartition struct {
	source *planner.PartitionDeletes
	added  []iceberg.DataFile
}

// Rebase returns d for head, a plan of the current snapshot of tbl. It merges nothing again.
//
// New data files, equality deletes and position delete files do not affect a merge. A partition in
// which the merged deletes or their data files have changed is dropped, and counts as Remaining.
// The caller must delete the files that are no longer in Added.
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

	mergeable := make(map[string]*planner.PartitionDeletes)
	for _, s := range planner.NewMerges(tbl, head).Partitions {
		mergeable[s.Deletes[0].Scope()] = s
	}

	for _, p := range d.partitions {
		current := mergeable[p.source.Deletes[0].Scope()]
		if current == nil || d.version != out.version {
			continue
		}

		// Position delete files add up, but a deletion vector would supersede those that it does not include.
		if out.version < 3 {
			current.Deletes = entriesOfSameFiles(current.Deletes, p.source.Deletes)
		}
		if maps.Equal(mergeInputs(d.snapshot, p.source), mergeInputs(head.Snapshot, current)) {
			out.replace(current, p.added)
		}
	}

	out.Remaining = d.Remaining + len(d.partitions) - len(out.partitions)
	out.omitMergedFromUnused()
	return out, nil
}

// entriesOfSameFiles returns the entries whose paths occur in wanted.
func entriesOfSameFiles(entries, wanted []*snapshot.Entry) []*snapshot.Entry {
	paths := make(map[string]bool, len(wanted))
	for _, e := range wanted {
		paths[e.Path()] = true
	}
	return slices.DeleteFunc(slices.Clone(entries), func(e *snapshot.Entry) bool { return !paths[e.Path()] })
}

// mergeInput is the state of a delete file or data file that the result of a merge depends on.
type mergeInput struct {
	path      string
	sequence  int64
	hasVector bool
}

// mergeInputs returns the deletes of s and the data files that they can apply to. The data files matter
// because a merge drops the records of files that are not live or that have a deletion vector.
func mergeInputs(live *snapshot.Snapshot, s *planner.PartitionDeletes) map[mergeInput]bool {
	inputs := make(map[mergeInput]bool)
	var newest int64
	for _, e := range s.Deletes {
		inputs[mergeInput{path: e.Path(), sequence: e.Sequence}] = true
		newest = max(newest, e.Sequence)
	}

	for _, e := range s.Data {
		if e.Sequence <= newest {
			hasVector := slices.ContainsFunc(live.Deletes.FileScoped(e.Path()), table.IsDeletionVector)
			inputs[mergeInput{e.Path(), e.Sequence, hasVector}] = true
		}
	}
	return inputs
}
