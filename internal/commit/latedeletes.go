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

// Rewrite is Prepared work that replaces data files. With Config.StaleWriters, a writer that has read the table
// before its commit can delete rows from the replaced files afterward. docs/adr/0036-late-deletes-are-rebased.md
// has the design.
type Rewrite interface {
	// RebaseLateDeletes is called after the commit, like Work.Prepare. It prepares the deletes of the same rows
	// from the new files. If there are only lost deletes that it cannot rebase, the error wraps ErrBroken.
	RebaseLateDeletes(ctx context.Context, r *Round) (Prepared, error)
}

const (
	// A writer is invisible between reading the table and queuing for the claim. A rewrite allows writerDelay for
	// that before and after its commit, and maxWriterDelay after its commit on a table that gets deletes.
	writerDelay    = time.Second
	maxWriterDelay = 5 * time.Second
	// yieldingAttempts is how many attempts of a rewrite let waiting writers go first.
	yieldingAttempts = 3
)

// exposedRewrite returns the work if writers can commit late deletes against it, and otherwise nil.
func (t *transaction) exposedRewrite() Rewrite {
	if work, ok := t.work.(Rewrite); ok && t.committer.cfg.StaleWriters {
		return work
	}
	return nil
}

// yieldToStaleWriters releases the claim and returns ErrYielded if a writer should commit before the work does.
func (t *transaction) yieldToStaleWriters() error {
	h := t.round.hold
	if t.exposedRewrite() == nil || t.committer.retries.attempts >= yieldingAttempts || !h.awaitWriter(h.acquired.Add(writerDelay)) {
		return nil
	}
	t.round.release()
	return ErrYielded
}

// followWriters queues behind each writer that may have read the table before the committed rewrite, and rebases its
// deletes. It waits for writers with the claim held, so that it is next in the queue. A crash leaves lost deletes,
// which the next run reports.
func (t *transaction) followWriters(ctx context.Context, work Rewrite) error {
	c := t.committer
	c.retries.reset()
	c.isFollowing = true
	defer func() { c.isFollowing = false }()

	// No later run could rebase the deletes, so a signal leaves time to finish.
	ctx, cancel := cancelLater(context.WithoutCancel(ctx), ctx, 2*maxWriterDelay)
	defer cancel()

	committedAt := time.Now()
	var lost error
	for mayFollow := true; mayFollow; {
		queuedAt := time.Now()
		err := c.RunOnce(ctx, ClaimWork, func(ctx context.Context, r *Round) (Prepared, error) {
			deletes, err := work.RebaseLateDeletes(ctx, r)
			if deletes != nil || (err != nil && !errors.Is(err, outcome.ErrBroken)) {
				return deletes, err
			}
			lost = err

			// The last round queues after the deadline even if nobody waits, because this load may have been stale.
			deadline := committedAt.Add(followPeriod(r.Table))
			mayFollow = queuedAt.Before(deadline)
			if mayFollow {
				r.hold.awaitWriter(deadline)
			}
			return nil, nil
		})
		if err != nil {
			return fmt.Errorf("the rewrite is committed, but the deletes of waiting writers were not checked; the next run reports any lost delete: %w", err)
		}
	}
	return lost
}

// followPeriod returns how long a rewrite waits for writers after its commit.
func followPeriod(tbl *table.Table) time.Duration {
	for s := range history.Ancestry(tbl.Metadata(), tbl.CurrentSnapshot()) {
		if history.MayDeleteRows(s) {
			return maxWriterDelay
		}
	}
	return writerDelay
}
