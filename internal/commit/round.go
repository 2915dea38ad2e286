package commit

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strconv"
	"time"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/backoff"
	"compactor/internal/iceberg/bookmark"
	"compactor/internal/iceberg/history"
	"compactor/internal/outcome"
	"compactor/internal/result"
	"compactor/internal/store/tableio"
)

// Round is one attempt to make a commit. It usually acquires the claim once. Its exported fields and
// methods are for Work.Prepare and its result.
type Round struct {
	Number int // counts from 1
	// Table is the version that the work reads. It was loaded under the claim. With ClaimCommit, it is nil
	// unless the work sets it.
	Table *table.Table
	// Files records what the work writes. The round deletes the files that it does not commit.
	Files  *tableio.Files
	Result result.Round

	committer *Committer
	started   time.Time

	writtenAt    time.Time        // wall clock time before the first file was written
	earlierFiles map[string]int64 // see UseEarlierFiles

	stepCtx    context.Context         // parent of every claim; unlike the work's context, it outlives a loss
	cancelWork context.CancelCauseFunc // called when a claim is lost
	backoffs   chan struct{}           // signals that the work waits to try again
	hold       *hold                   // nil while the claim is not held
	holds      int                     // how often the claim was acquired
	commitHold time.Duration           // least duration of the last hold that was only for the commit; zero before
}

func (c *Committer) newRound() *Round {
	n := c.nextRound()
	return &Round{Number: n, Result: result.Round{Round: n}, Files: tableio.New(), committer: c, started: time.Now()}
}

// Elapsed returns the duration of the round so far, without the time that it waited for the claim.
func (r *Round) Elapsed() time.Duration {
	return time.Since(r.started) - time.Duration(r.Result.ClaimWait)
}

// UseEarlierFiles declares that the commit references files that were written before the round, from the
// given time on. sizes has their sizes in bytes, by path. The commit fails if one of them is missing or has
// another size, and once they are old enough for orphan removal.
func (r *Round) UseEarlierFiles(sizes map[string]int64, writtenAt time.Time) {
	r.earlierFiles = sizes
	r.writtenAt = writtenAt.Round(0)
}

// Summary returns the properties that the round's snapshot must have if it is added to tbl. They identify the round,
// and repeat the bookmarks of other writers. Call it for each request, because a concurrent commit moves the bookmarks.
func (r *Round) Summary(tbl *table.Table) iceberg.Properties {
	cfg := r.committer.cfg
	summary := bookmark.Inherited(tbl, cfg.BookmarkKeys)
	summary[history.KeyRunID] = cfg.RunID
	summary[history.KeyRound] = r.label()
	summary["engine-name"] = "compactor"
	summary["engine-version"] = cfg.Version
	return summary
}

// NewSnapshot returns the change of a commit that adds one snapshot with the round's Summary.
func (r *Round) NewSnapshot() Change {
	return snapshotChange{runID: r.committer.cfg.RunID, round: r.label()}
}

// label returns the value of history.KeyRound. It is unique within a run, so that an earlier commit is
// never mistaken for one whose outcome is unknown.
func (r *Round) label() string {
	switch step := r.committer.Result.Step; {
	case step == result.StepCompact || step == result.StepPublish:
		return strconv.Itoa(r.Number)
	case r.Number == 1:
		return step
	default:
		return fmt.Sprintf("%s-%d", step, r.Number)
	}
}

// Guard verifies the claim and calls effect, which changes storage without a commit. The claim is held
// until effect returns, which it must by the deadline. Its context ends with ErrYielded shortly after the
// round has to yield. Work.Prepare should return that error, which ends the round but not the step. Guard
// also returns it, without calling effect, if the claim is no longer recent.
func (r *Round) Guard(ctx context.Context, effect func(ctx context.Context, deadline time.Time) error) error {
	h := r.hold
	deadline, err := h.verify(ctx)
	if err != nil {
		return fmt.Errorf("verify claim before a delete: %w", err)
	}

	err = h.pin(func() error {
		ctx, cancel := cancelLater(ctx, h.ctx, yieldGrace)
		defer cancel()
		return effect(ctx, deadline)
	})
	if err == nil {
		r.committer.retries.reset()
	}
	return err
}

// CheckNotExpired returns ErrInvalidated if one of the failures is a missing file, and the snapshot that the
// work reads has expired. Other writers have then replaced and deleted the file, and the table is intact.
//
// The round checks the errors that end it. Work checks the errors that it would otherwise only report.
func (r *Round) CheckNotExpired(ctx context.Context, failures ...error) error {
	isMissing := func(err error) bool { return errors.Is(err, fs.ErrNotExist) && !outcome.IsTerminal(err) }
	if r.Table == nil || r.Table.CurrentSnapshot() == nil || !slices.ContainsFunc(failures, isMissing) {
		return nil
	}

	id := r.Table.CurrentSnapshot().SnapshotID
	if current, err := r.committer.Reload(ctx); err == nil && current.SnapshotByID(id) == nil {
		return Invalidatedf("snapshot %d expired while its files were being read", id)
	}
	return nil
}

// execute prepares and commits work, and then deletes the files that were not committed.
func (r *Round) execute(ctx context.Context, scope Scope, prepare func(context.Context, *Round) (Prepared, error)) error {
	t := &transaction{round: r, committer: r.committer, sampled: map[string]bool{}}
	err := r.commit(ctx, t, scope, prepare)
	if work := t.exposedRewrite(); work != nil && t.applied != nil {
		err = t.followWriters(ctx, work)
	}
	t.cleanUp(ctx)
	return err
}

// commit runs t, and releases the claim even after a panic.
func (r *Round) commit(ctx context.Context, t *transaction, scope Scope, prepare func(context.Context, *Round) (Prepared, error)) error {
	r.stepCtx = ctx
	r.backoffs = make(chan struct{}, 1)
	ctx, r.cancelWork = context.WithCancelCause(backoff.WithObserver(ctx, r.noteBackoff))
	defer r.end()

	err := t.prepareAndCommit(ctx, scope, prepare)
	if errors.Is(err, ErrNothingToCommit) {
		return nil
	}
	err = r.classify(ctx, err)
	err = cmp.Or(r.CheckNotExpired(ctx, err), err)
	if errors.Is(err, ErrInvalidated) && t.conflicted {
		err = outcome.Mark(outcome.ErrConflict, err)
	}
	return err
}

func (r *Round) end() {
	r.release()
	r.cancelWork(nil)

	// A wait that timed out, or a hold that only watched for writers, is not listed as a round. Its time still counts.
	step := &r.committer.Result
	if r.Result.Attempts > 0 || (r.holds > 0 && !r.committer.isFollowing) {
		step.AddRound(r.Result)
	} else {
		step.ClaimWait += r.Result.ClaimWait
		step.ClaimHold += r.Result.ClaimHold
	}
}

// classify adds ErrClaimLost to an error that the loss of the claim may have caused.
func (r *Round) classify(ctx context.Context, err error) error {
	if err == nil || r.stepCtx.Err() != nil || outcome.IsTerminal(err) {
		return err
	}
	if ctx.Err() != nil {
		return outcome.WithClass(outcome.ErrClaimLost, context.Cause(ctx), err)
	}

	// A process that was paused may see a request time out before the claim's context is canceled.
	if r.hold != nil {
		if _, verifyErr := r.hold.verify(ctx); errors.Is(verifyErr, outcome.ErrClaimLost) {
			return outcome.WithClass(outcome.ErrClaimLost, context.Cause(r.hold.claim.Context()), err) //nolint:contextcheck // It is a child of ctx.
		}
	}
	return err
}

// holdsClaim reports whether the round is known to have held the claim without a break since it last acquired it.
func (r *Round) holdsClaim() bool { return r.hold != nil && r.hold.checkExclusive() == nil }

const (
	// MinCommitHold is the least time for which a round that has finished its work keeps the claim. A
	// shorter MaxHold would otherwise keep it from ever committing.
	MinCommitHold = 2 * time.Second
	// maxCommitHold is the limit up to which that time doubles whenever it was too short. Each writer that
	// commits in between causes the request to be staged again, so a slow store needs a longer hold.
	maxCommitHold = 32 * time.Second
)

// acquire acquires the claim. finishing is true if the round has already done its work.
func (r *Round) acquire(finishing bool) error {
	c := r.committer
	r.release()
	isRetry := c.retries.attempts > 0
	if finishing || isRetry {
		r.commitHold = max(r.commitHold, MinCommitHold)
	}

	// A retry keeps its claim recent. Behind slow writers or on a slow store, every new claim would be too old again.
	// While replication lags, checkLag ends the step at the deadline, with a better reason than a shortened wait gives.
	requestedAt := time.Now()
	claim, err := c.cfg.Claimer.Acquire(r.stepCtx, ClaimRequest{
		Table: c.tbl.Identifier(), UUID: c.identity.UUID(), Finishing: finishing || c.isOvertime || c.retries.isLagging, KeepRecent: isRetry,
	})
	if err != nil {
		r.Result.ClaimWait += result.Seconds(time.Since(requestedAt))
		return fmt.Errorf("claim %s: %w", c.Name(), err)
	}
	r.Result.ClaimWait += result.Seconds(claim.Waited())
	r.Result.Yields = r.holds
	r.holds++

	r.hold = newHold(r.stepCtx, claim, c.Log, r.cancelWork)
	r.hold.isKeptRecent = isRetry
	select {
	case <-r.backoffs: // It was before this hold.
	default:
	}
	switch {
	case c.cfg.StaleWriters && !finishing:
		// Writers that queue together have read the same snapshot, so their updates of one row would duplicate it.
		r.hold.yieldAfter(r.commitHold, r.backoffs)
	case c.cfg.MaxHold > 0:
		r.hold.yieldAfter(max(c.cfg.MaxHold, r.commitHold), r.backoffs)
	}
	return nil
}

// release releases the claim if it is held, and records the hold.
func (r *Round) release() {
	if r.hold == nil {
		return
	}
	held := result.Seconds(r.hold.end())
	r.Result.ClaimHold += held
	r.Result.LongestHold = max(r.Result.LongestHold, held)
	r.hold = nil
}

func (r *Round) noteBackoff() {
	select {
	case r.backoffs <- struct{}{}:
	default:
	}
}

// awaitRetry counts an attempt that ended with cause, and reports whether another is allowed. If so, it backs
// off until that is due or ctx ends. It releases the claim for that time, unless the claim is kept throughout.
func (r *Round) awaitRetry(ctx context.Context, cause error) bool {
	delay, allowed := r.committer.retries.spend(cause)
	if allowed && delay > 0 {
		if r.committer.cfg.MaxHold > 0 {
			r.release()
		}
		_ = backoff.Wait(ctx, delay) // The next request reports that ctx has ended.
	}
	return allowed
}
