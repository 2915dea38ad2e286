package undrop

import (
	"context"
	"fmt"
	"slices"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/branchview"
	"compactor/internal/iceberg/history"
	"compactor/internal/iceberg/manifest"
	"compactor/internal/iceberg/snapshot"
	"compactor/internal/outcome"
	"compactor/internal/planner"
	"compactor/internal/planner/tableplan"
)

const (
	// maxRoundFiles keeps a commit short. It looks up each new file in storage while it holds the claim.
	maxRoundFiles = 2000
	// maxRoundBytes limits the work that an interruption loses to a few minutes.
	maxRoundBytes = 8 << 30
)

// batch is the part of one drop that a round restores.
type batch struct {
	drop  history.Drop
	files map[string]droppedFile // by path
	end   int                    // the position at which the next batch starts

	// head is the head of main when the batch was planned, and commits are the later commits up to it.
	head    *table.Snapshot
	commits []*laterCommit

	// The remaining fields are nil if the batch has no files.
	parent *table.Table // a view of the drop's parent
	subset *snapshot.Subset
	plan   *planner.Plan
}

// planBatch plans the next files of the first drop in the queue. tbl is the latest version of the table.
func (u *undo) planBatch(ctx context.Context, tbl *table.Table) (*batch, error) {
	id := u.queue[0]
	drop, isFound, err := findDrop(tbl, id)
	switch {
	case err != nil:
		return nil, err
	case !isFound:
		return nil, outcome.Mark(outcome.ErrSkipped, fmt.Errorf("the drop in snapshot %d has expired or was rolled back during the undo", id))
	case drop.Parent == nil:
		return nil, outcome.Mark(outcome.ErrSkipped, u.expiredError([]int64{id}))
	}

	b := &batch{drop: drop, head: tbl.CurrentSnapshot()}
	entries, err := u.takeFiles(ctx, tbl, b)
	if err != nil || len(entries) == 0 {
		return b, err
	}
	if b.commits, err = u.admitLaterCommits(ctx, tbl); err != nil {
		return nil, err
	}

	// A later equality delete would have removed rows of these files, such as the old versions of upserted rows. Maintenance
	// may have removed the delete file since, so it is taken from the commit that added it.
	var deleting []*table.Snapshot
	for _, c := range b.commits {
		if c.deletesRows && c.lastDrop >= slices.Index(u.watcher.drops, id) {
			deleting = append(deleting, c.snapshot)
		}
	}
	b.subset = snapshot.NewSubset(entries)
	laterDeletes, err := b.subset.AddedDeletes(ctx, tbl, deleting)
	if err != nil {
		return nil, err
	}

	b.parent = branchview.AsOf(tbl, drop.Parent)
	files, err := b.subset.LoadForRewrite(ctx, b.parent, laterDeletes)
	if err != nil {
		return nil, fmt.Errorf("read snapshot %d, the parent of the drop: %w", drop.Parent.SnapshotID, err)
	}
	if len(files.ByPath) != len(entries) {
		return nil, fmt.Errorf("%w: snapshot %d has dropped files that its parent lacks or lists twice", outcome.ErrIntegrity, id)
	}
	b.plan, err = tableplan.NewCopy(ctx, b.parent, files, u.opts.Plan, u.committer.Ownership.FindForeignFiles)
	return b, err
}

// takeFiles sets b.files and b.end, and returns the entries of those files.
func (u *undo) takeFiles(ctx context.Context, tbl *table.Table, b *batch) (entries []*snapshot.Entry, _ error) {
	limit := u.opts.RoundFiles
	if limit == 0 {
		limit = min(maxRoundFiles, u.opts.Plan.FilesPerBatch()/2) // Their delete files need memory too.
	}

	b.files = map[string]droppedFile{}
	b.end = b.drop.Files
	var bytes int64
	for f, err := range droppedFiles(ctx, tbl, b.drop) {
		if err != nil {
			return nil, err
		}
		if f.position < u.position || !u.wants(b.drop, f) {
			continue
		}
		if len(entries) >= max(1, limit) || bytes >= maxRoundBytes {
			b.end = f.position
			break
		}

		f.file = manifest.WithoutStatistics(f.file, f.file.Partition())
		b.files[f.file.FilePath()] = f
		entries = append(entries, snapshot.NewEntry(tbl, f.file, 0))
		bytes += f.file.FileSizeBytes()
	}
	return entries, nil
}
