package commit

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/history"
	"compactor/internal/outcome"
)

// Rewrite is implemented by Prepared work that replaces data files, so that it can repair late deletes. With
// Config.StaleWriters, a writer can read the table before the rewrite commits, and commit deletes against the replaced
// files afterward. Such late deletes have no effect until they are applied to the new files.
// docs/adr/0036-late-deletes-are-rebased.md has the design.
type Rewrite interface {
	// RebaseLateDeletes is called in further rounds after the rewrite has committed, in place of Work.Prepare. It looks
	// for late deletes in r.Table, and prepares a commit that deletes the same rows from the new files. It returns nil
	// if there are no late deletes. If it finds some but can rebase none of them, the error wraps ErrBroken.
	RebaseLateDeletes(ctx context.Context, r *Round) (Prepared, error)
	// HealLostDeletes is called without the claim after the last of those rounds, if late deletes are left. It commits
	// them in rounds of its own, by a slower method. If that is not possible either, the error wraps ErrBroken.
	HealLostDeletes(ctx context.Context) error
}

const (
	// writerDelay is the time that a writer is assumed to need from reading the table to queuing for the claim. Nothing
	// reveals the writer during that time. With Config.StaleWriters, a rewrite therefore watches for writers until it
	// has held the claim for this long before it commits, and for at least this long afterward.
	writerDelay = time.Second
	// maxWriterDelay is how long a committed rewrite watches for writers that delete rows from the replaced files, if
	// the branch's history has deletes. Without such a history, the shorter writerDelay applies.
	maxWriterDelay = 5 * time.Second
	// yieldingAttempts is how many times at most a finished rewrite lets waiting writers commit first; see
	// yieldToStaleWriters. After that many failed attempts it commits anyway, because busy writers would otherwise keep
	// it from ever committing.
	yieldingAttempts = 3
)

// exposedRewrite returns the transaction's work if it replaces data files and Config.StaleWriters is set. Another
// writer may then still commit deletes against the replaced files; see Rewrite. Otherwise it returns nil.
func (t *transaction) exposedRewrite() Rewrite {
	if work, ok := t.work.(Rewrite); ok && t.committer.cfg.StaleWriters {
		return work
	}
	return nil
}

// yieldToStaleWriters lets a waiting writer commit before a rewrite does, so that the writer's deletes do not name
// files that have been replaced. It watches for a writer until the claim has been held for writerDelay. If a writer
// waits, it releases the claim and returns ErrYielded.
//
// It returns nil at once if Config.StaleWriters is not set, if the work replaces no data files, or after
// yieldingAttempts failed attempts.
func (t *transaction) yieldToStaleWriters() error {
	h := t.round.hold
	if t.exposedRewrite() == nil || t.committer.retries.attempts >= yieldingAttempts || !h.awaitWriter(h.acquired.Add(writerDelay)) {
		return nil
	}
	t.round.release()
	return ErrYielded
}

// watchLateDeletes repairs late deletes after a rewrite has committed. A late delete comes from a writer that read the
// table before the commit, and names a data file that the rewrite has replaced. For a few seconds, watchLateDeletes
// queues for the claim behind each writer, and commits that writer's deletes against the new files. It holds the claim
// while it watches for writers, so that it is next in the queue.
//
// For example, a rewrite concatenates files A and B, of 100 rows each, into C. The table has had deletes before, so the
// watch lasts 5s:
//
//	-0.2s  A writer reads the table, and decides to delete position 7 of B.
//	 0.0s  The rewrite commits. A first round finds no late delete, and watches for writers.
//	 0.5s  The writer queues. The round releases the claim, and the writer commits its delete against B.
//	 0.6s  A second round finds that delete, and commits a delete of position 107 of C.
//	 0.7s  A third round finds nothing, and watches for writers until 5.0s.
//	 5.0s  A last round finds nothing.
//
// Late deletes that cannot be rebased are healed afterward. The error wraps ErrBroken if that is not possible either.
// After a crash, the deletes stay lost until the next run heals them.
func (t *transaction) watchLateDeletes(ctx context.Context, work Rewrite) error {
	areLeft, err := t.rebaseLateDeletes(ctx, work)
	if err != nil || !areLeft {
		return err
	}
	return work.HealLostDeletes(ctx)
}

// rebaseLateDeletes runs the rounds of watchLateDeletes, and reports whether the last found late deletes that it could
// not rebase.
func (t *transaction) rebaseLateDeletes(ctx context.Context, work Rewrite) (areLeft bool, _ error) {
	c := t.committer
	c.retries.reset()
	c.isWatchingLateDeletes = true
	defer func() { c.isWatchingLateDeletes = false }()

	// Until the next run, other writers could update the surviving rows, so a signal leaves time to finish.
	ctx, cancel := cancelLater(context.WithoutCancel(ctx), ctx, 2*maxWriterDelay)
	defer cancel()

	committedAt := time.Now()
	for mayFollow := true; mayFollow; {
		queuedAt := time.Now()
		err := c.RunOnce(ctx, ClaimWork, func(ctx context.Context, r *Round) (Prepared, error) {
			deletes, err := work.RebaseLateDeletes(ctx, r)
			if deletes != nil || (err != nil && !errors.Is(err, outcome.ErrBroken)) {
				return deletes, err
			}
			areLeft = err != nil

			// The last round queues after the deadline even if nobody waits, because this load may have been stale.
			deadline := committedAt.Add(followPeriod(r.Table))
			mayFollow = queuedAt.Before(deadline)
			if mayFollow {
				r.hold.awaitWriter(deadline)
			}
			return nil, nil
		})
		if err != nil {
			return false, fmt.Errorf("the rewrite is committed, but the deletes of waiting writers were not checked; the next run heals any lost delete: %w", err)
		}
	}
	return areLeft, nil
}

// followPeriod returns how long after its commit a rewrite watches for writers that delete rows from the replaced
// files. The period is longer if any snapshot in the branch's history may have deleted rows.
func followPeriod(tbl *table.Table) time.Duration {
	for s := range history.Ancestry(tbl.Metadata(), tbl.CurrentSnapshot()) {
		if history.MayDeleteRows(s) && !history.DropsPartitions(s) {
			return maxWriterDelay
		}
	}
	return writerDelay
}
