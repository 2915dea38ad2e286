package compact

import (
	"context"
	"fmt"
	"slices"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/check"
	"compactor/internal/commit"
	"compactor/internal/engine"
	"compactor/internal/iceberg/deletefile"
	"compactor/internal/iceberg/history"
	"compactor/internal/iceberg/manifest"
	"compactor/internal/planner"
	"compactor/internal/planner/tableplan"
	"compactor/internal/textfmt"
)

// uncheckedDeletes selects the deletes that the step has not checked yet. head is a plan of the snapshot to check.
func (c *Compaction) uncheckedDeletes(head *planner.Plan) check.LostDeleteOptions {
	isLive := func(path string) bool { return head.Snapshot != nil && head.Snapshot.ByPath[path] != nil }
	return check.LostDeleteOptions{After: c.checkedSequence, IsLive: isLive}
}

// rejectLostDeletes returns ErrBroken if the planned snapshot has a lost delete, whether or not there is work.
func (c *Compaction) rejectLostDeletes(ctx context.Context, tbl *table.Table) error {
	// The search may have to read the cold manifests. Unless lost deletes are expected, it waits for the next full plan.
	if s := c.plan.Snapshot; s == nil || (s.IsPartial() && !c.committer.Config().StaleWriters) {
		return nil
	}
	err := check.RejectLostDeletes(ctx, tbl, c.uncheckedDeletes(c.plan))
	c.checkedSequence = c.plan.SequenceNumber
	return err
}

// keepLostDeletes returns ErrBroken if changes would remove a delete that was lost during the step. Its file is
// the only evidence.
func (c *Compaction) keepLostDeletes(ctx context.Context, tbl *table.Table, head *planner.Plan, changes manifest.FileChanges) error {
	removed := map[string]bool{}
	for _, df := range changes.Remove {
		if df.ContentType() == iceberg.EntryContentPosDeletes {
			removed[df.FilePath()] = true
		}
	}
	if len(removed) == 0 {
		return nil
	}

	o := c.uncheckedDeletes(head)
	o.Selects = func(path string) bool { return removed[path] }
	return check.RejectLostDeletes(ctx, tbl, o)
}

// RebaseLateDeletes implements commit.Rewrite.
func (rc *rewriteCommit) RebaseLateDeletes(ctx context.Context, r *commit.Round) (commit.Prepared, error) {
	if history.HeadString(r.Table) == fmt.Sprint(*rc.round.Result.SnapshotID) {
		return nil, nil
	}
	late := &lateDeleteCommit{rewrite: rc, round: r}
	if err := late.plan(ctx, r.Table); err != nil || len(late.writes) == 0 {
		return nil, err
	}
	return late, nil
}

// lateDeleteCommit is the commit.Prepared that deletes the rows from a rewrite's outputs that writers have deleted
// from its inputs after the commit.
type lateDeleteCommit struct {
	rewrite *rewriteCommit
	round   *commit.Round

	head   *planner.Plan
	writes []int64              // the snapshots with late deletes
	rows   deletefile.Positions // that they delete from the inputs
}

// plan selects the snapshots whose lost deletes can all be rebased. If there are only others, it returns ErrBroken.
func (l *lateDeleteCommit) plan(ctx context.Context, tbl *table.Table) (err error) {
	w, c := l.rewrite, l.rewrite.compaction
	for _, r := range w.results {
		w.plan.Loader.Watch(r.Outputs)
	}
	if l.head, err = tableplan.Refresh(ctx, tbl, w.plan); err != nil {
		return fmt.Errorf("plan %s on its new head: %w", c.committer.Name(), err)
	}
	lost, err := check.FindLostDeletes(ctx, tbl, c.uncheckedDeletes(l.head))
	if err != nil {
		return err
	}
	if len(lost) == 0 {
		c.checkedSequence = l.head.SequenceNumber
	}

	inputs := map[string]bool{}
	for _, r := range w.results {
		canRebase := r.CanRebaseLateDeletes(l.head.Snapshot)
		for _, f := range r.Group.Files {
			inputs[f.Data.FilePath()] = canRebase
		}
	}
	l.writes = nil
	l.rows = deletefile.Positions{}
	for _, rows := range lost {
		staysLost := func(other check.LostRows) bool { return other.SnapshotID == rows.SnapshotID && !inputs[other.DataFile] }
		if !slices.ContainsFunc(lost, staysLost) {
			l.writes = append(l.writes, rows.SnapshotID)
			l.rows[rows.DataFile] = append(l.rows[rows.DataFile], rows.Positions...)
		}
	}
	l.writes = slices.Compact(l.writes)
	if len(l.writes) == 0 {
		return check.LostDeleteError(tbl, lost)
	}
	return nil
}

func (l *lateDeleteCommit) Rebase(ctx context.Context, tbl *table.Table) error {
	if err := l.plan(ctx, tbl); err != nil || len(l.writes) > 0 {
		return err
	}
	return commit.ErrNothingToCommit
}

func (l *lateDeleteCommit) Stage(ctx context.Context, tbl *table.Table) (table.TableCommit, commit.Change, error) {
	changes, err := engine.RebaseLateDeletes(ctx, tbl, l.round.Files, l.head.Snapshot, l.rewrite.results, l.rows)
	if err != nil {
		return table.TableCommit{}, nil, fmt.Errorf("rebase late deletes: %w", err)
	}
	summary := l.round.Summary(tbl)
	history.SetResolvedDeletes(summary, l.writes)
	staged, err := new(manifest.Replacement).Stage(ctx, tbl, l.round.Files.InBackground(ctx), changes, summary)
	return staged, l.round.NewSnapshot(), err
}

func (l *lateDeleteCommit) Committed(snapshotID int64) {
	l.round.Result.SnapshotID = &snapshotID
	rep := &l.rewrite.compaction.committer.Result
	rep.Notes = append(rep.Notes, fmt.Sprintf("%s deleted rows from files that round %d had replaced; round %d deleted them from the new files",
		textfmt.Count(len(l.writes), "commit"), l.rewrite.round.Number, l.round.Number))
}

func (*lateDeleteCommit) Unused(superseded []string) []string { return superseded }
