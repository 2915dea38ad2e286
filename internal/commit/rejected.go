package commit

import (
	"context"

	"compactor/internal/catalog/ownership"
	"compactor/internal/gc"
	"compactor/internal/result"
	"compactor/internal/textfmt"
)

// A round keeps its files after an error status, because the status can follow the swap. Without more, a role that may
// not commit would add a copy of the same rows in every run. The round therefore records the files, and the next run
// deletes them once the table shows that the commit failed.

// recordRejected records paths, the files that the round keeps because of t.rejected. After a failure, they are left to
// orphan removal.
func (t *transaction) recordRejected(ctx context.Context, paths []string) {
	c := t.committer
	if err := gc.RecordRejected(ctx, t.rejected.base, c.cfg.RunID, paths); err != nil {
		c.Log.Warn().Err(err).Msg("cannot record the files of the rejected commit; they remain until orphan removal")
	}
}

// deleteRejected deletes the files of earlier runs' rejected commits. It acts once per step, and only in the steps
// that rewrite files. The claim must not be held, because it reads all manifests. A failure does not stop the step.
func (c *Committer) deleteRejected(ctx context.Context) {
	if c.hasCheckedRejected || !result.EffectsOf(c.Result.Step).Rewrites {
		return
	}
	c.hasCheckedRejected = true

	deleted, err := gc.DeleteRejected(ctx, ownership.NewChecker(c.cfg.Ownership, c.ReloadMain), c.tbl, c.cfg.RunID)
	if deleted > 0 {
		c.Result.Notes = append(c.Result.Notes, "deleted "+textfmt.Count(deleted, "file")+" that an earlier run had written for a rejected commit")
	}
	if err != nil && ctx.Err() == nil {
		c.Log.Warn().Err(err).Msg("cannot clean up after rejected commits")
	}
}
