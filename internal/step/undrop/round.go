package undrop

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/commit"
	"compactor/internal/engine"
	"compactor/internal/iceberg/history"
	"compactor/internal/iceberg/manifest"
	"compactor/internal/outcome"
	"compactor/internal/planner"
)

// Prepare rewrites and verifies the next batch, without the claim. It returns nil if no file of the batch can be restored.
func (u *undo) Prepare(ctx context.Context, r *commit.Round) (commit.Prepared, error) {
	if u.opts.Progress != nil {
		u.opts.Progress(u.rep.Files, u.wanted)
	}
	tbl, err := u.committer.Reload(ctx)
	if err != nil {
		return nil, err
	}
	b, err := u.planBatch(ctx, tbl)
	if err != nil {
		return nil, err
	}

	p := &prepared{undo: u, round: r, batch: b, settled: map[int64]bool{}}
	for _, c := range b.commits {
		p.settled[c.snapshot.SnapshotID] = true
	}
	if b.plan != nil && len(b.plan.Groups) > 0 {
		r.Table = b.parent // The round then notices if that snapshot expires.
		if err := p.rewrite(ctx); err != nil {
			return nil, err
		}
	}
	if len(p.groups) == 0 {
		p.finish()
		return nil, nil
	}

	// Read the commits that have arrived during the rewrite now, so that few are left to read under the claim.
	if tbl, err = u.committer.Reload(ctx); err != nil {
		return nil, err
	}
	return p, p.Rebase(ctx, tbl)
}

// prepared is the commit.Prepared of one batch.
type prepared struct {
	undo  *undo
	round *commit.Round
	batch *batch

	results   []engine.Result
	groups    []planner.Group // of the results that succeeded, without the files that were skipped
	manifests manifest.Replacement
	// settled has the IDs of the later commits whose deletes the rewrite has applied, or that have none for the batch.
	settled map[int64]bool
}

// rewrite writes and verifies the outputs, and fills in p.results and p.groups.
func (p *prepared) rewrite(ctx context.Context) (err error) {
	b, rewriter := p.batch, p.undo.rewriter
	if p.results, err = rewriter.Rewrite(ctx, b.parent, p.round.Files, b.plan.Groups); err != nil {
		return fmt.Errorf("rewrite the dropped files: %w", err)
	}
	if _, err := rewriter.Check(ctx, b.parent, b.plan, p.results); err != nil {
		return fmt.Errorf("check the restored rows: %w", err)
	}

	var failures []error
	for _, res := range p.results {
		if errors.Is(res.Err, outcome.ErrIntegrity) {
			return res.Err
		}
		for _, skipped := range res.Skipped {
			failures = append(failures, skipped.Err)
		}
		if res.Err != nil {
			failures = append(failures, res.Err)
			continue
		}
		p.groups = append(p.groups, res.Group)
	}
	if errors.Is(errors.Join(failures...), fs.ErrNotExist) {
		p.undo.hasMissingFiles = true
	}
	return p.round.CheckNotExpired(ctx, failures...)
}

// Rebase checks that the outputs can be added to tbl as they are.
func (p *prepared) Rebase(ctx context.Context, tbl *table.Table) error {
	b := p.batch

	// A rollback may have given up deletes that were applied to the outputs.
	drop, isFound, err := findDrop(tbl, b.drop.Snapshot.SnapshotID)
	if err != nil {
		return err
	}
	hasHead := slices.Contains(history.IDs(history.Current(tbl.Metadata())), b.head.SnapshotID)
	if !isFound || !hasHead {
		return commit.Invalidatedf("the history of main has changed")
	}
	if slices.ContainsFunc(p.positions(), drop.IsRestored) {
		return commit.Invalidatedf("another process has restored the same files")
	}

	commits, err := p.undo.admitLaterCommits(ctx, tbl)
	if err != nil {
		return err
	}
	return p.checkNewDeletes(ctx, tbl, commits)
}

// checkNewDeletes returns ErrInvalidated unless tbl still has the delete files that commits have added for the batch since
// it was planned. They apply to the outputs, but maintenance removes them while no live file needs them.
func (p *prepared) checkNewDeletes(ctx context.Context, tbl *table.Table, commits []*laterCommit) error {
	var deleting []*table.Snapshot
	for _, c := range commits {
		if c.deletesRows && !p.settled[c.snapshot.SnapshotID] {
			deleting = append(deleting, c.snapshot)
		}
	}
	deletes, err := p.batch.subset.AddedDeletes(ctx, tbl, deleting)
	if err != nil {
		return err
	}
	areLive, err := p.batch.subset.AreLive(ctx, tbl, deletes)
	if err != nil {
		return err
	}
	if !areLive {
		return commit.Invalidatedf("deletes in the dropped partitions were committed and removed again")
	}

	for _, s := range deleting {
		p.settled[s.SnapshotID] = true
	}
	for _, e := range deletes {
		delete(p.settled, e.SnapshotID)
	}
	return nil
}

// positions returns the positions in the drop of the files that the commit restores.
func (p *prepared) positions() (positions []int) {
	for _, g := range p.groups {
		for _, f := range g.Files {
			positions = append(positions, p.batch.files[f.Data.FilePath()].position)
		}
	}
	return positions
}

func (p *prepared) Stage(ctx context.Context, tbl *table.Table) (_ table.TableCommit, _ commit.Change, err error) {
	changes := manifest.FileChanges{SnapshotID: tbl.CurrentSnapshot().SnapshotID, Operation: table.OpOverwrite}
	if changes.MoveBranches, err = p.undo.committer.BranchesToMove(tbl); err != nil {
		return table.TableCommit{}, nil, err
	}

	// The rewrite has applied the deletes up to the batch's head. Those must not apply again, because they would also remove
	// the new versions of upserted rows. All later deletes must apply.
	sequence := p.batch.head.SequenceNumber
	for _, res := range p.results {
		if res.Err != nil {
			continue
		}
		for _, df := range res.Outputs {
			changes.Add = append(changes.Add, manifest.AddedFile{File: df, Sequence: &sequence})
		}
	}

	summary := p.round.Summary(tbl)
	history.SetUndone(summary, p.batch.drop.Snapshot.SnapshotID, p.positions())
	staged, err := p.manifests.Stage(ctx, tbl, p.round.Files.InBackground(ctx), changes, summary)
	return staged, p.round.NewSnapshot(), err
}

func (p *prepared) Committed(snapshotID int64) {
	p.round.Result.SnapshotID = &snapshotID
	p.round.Result.Groups = len(p.groups)
	p.finish()
}

// finish adds the batch to the step's result. The groups that succeeded must have been committed.
func (p *prepared) finish() {
	rep := &p.undo.committer.Result
	for _, res := range p.results {
		rep.KeptFiles = append(rep.KeptFiles, res.Orphans...)
		for _, skipped := range res.Skipped {
			rep.AddFailedFile("file "+skipped.File.FilePath(), skipped.Err)
		}
		if res.Err == nil {
			p.undo.rep.Rows += res.RowsOut
		} else if len(res.Group.Files) > 0 {
			rep.AddFailedFile(res.Group.Name(), res.Err)
		}
	}
	p.undo.finish(p.batch, p.groups)
}

// Unused returns the files of earlier attempts that the committed snapshot has not reused.
func (p *prepared) Unused(superseded []string) []string {
	return slices.DeleteFunc(superseded, p.manifests.References)
}
