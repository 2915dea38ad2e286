package commit

import (
	"context"
	"fmt"
	"time"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/branchview"
	"compactor/internal/iceberg/history"
	"compactor/internal/outcome"
	"compactor/internal/tablename"
)

// CheckCommittable returns ErrSkipped if the catalog cannot commit to tbl, so that no work is wasted.
// A catalog without atomic commits is a failure instead.
func (c *Committer) CheckCommittable(ctx context.Context, tbl *table.Table) error {
	if err := c.cfg.Catalog.CanCommit(tbl); err != nil {
		return fmt.Errorf("no commit to %s can succeed: %w: %w", tablename.Of(tbl), err, outcome.ErrSkipped)
	}
	if err := c.cfg.Catalog.CheckAtomicCommits(ctx, tbl.Identifier()); err != nil {
		return fmt.Errorf("check catalog of %s: %w", tablename.Of(tbl), err)
	}
	return nil
}

// CheckWritable returns ErrSkipped if the catalog cannot commit to tbl, if new files would be written
// with the wrong field IDs, if the table is not this catalog entry's to change, or under Config.AwaitsPublishing.
func (c *Committer) CheckWritable(ctx context.Context, tbl *table.Table) error {
	if err := c.CheckCommittable(ctx, tbl); err != nil {
		return err
	}
	if err := c.checkPublished(tbl); err != nil {
		return err
	}
	if !c.cfg.Catalog.IsMetastore() {
		if err := checkServedSchema(ctx, tbl); err != nil {
			return err
		}
	}
	return c.Ownership.CheckCommit(ctx, tbl)
}

// checkPublished returns ErrSkipped if main may be about to be fast-forwarded, which any commit to it would prevent. The
// wait counts from a branch's first write, so neither an abandoned nor a permanent branch stops maintenance.
func (c *Committer) checkPublished(tbl *table.Table) error {
	meta, head := tbl.Metadata(), tbl.CurrentSnapshot()
	if !c.cfg.AwaitsPublishing || c.isFollowing || head == nil || branchview.Name(tbl) != table.MainBranch {
		return nil
	}

	for name, ref := range meta.Refs() {
		if ref.SnapshotRefType != table.BranchRef {
			continue
		}
		var deadline time.Time
		for snap := range history.Ancestry(meta, meta.SnapshotByID(ref.SnapshotID)) {
			if snap.SnapshotID == head.SnapshotID && time.Now().Before(deadline) {
				return outcome.WithLimitation(outcome.LimitationUnpublishedBranch, fmt.Errorf("branch %q is ahead of main, and could not be "+
					"fast-forwarded after a commit; waiting until it is published or dropped, or until %s (compactor compact does not wait): %w",
					name, deadline.UTC().Format(time.RFC3339), outcome.ErrSkipped))
			}
			if history.StepOf(snap) == "" {
				deadline = time.UnixMilli(snap.TimestampMs).Add(history.MaxJobDuration)
			}
		}
	}
	return nil
}
