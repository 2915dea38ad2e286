package commit

import (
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
	"compactor/internal/iceberg/writer"
	"compactor/internal/outcome"
	"compactor/internal/result"
	"compactor/internal/store/tableio"
)

// Round is one cycle of acquiring the claim, preparing work, committing at most once and releasing the claim. It
// acquires the claim more than once if it yields. The exported fields and methods are for Work.Prepare, and for the
// Prepared that it returns.
type Round struct {
	Number int // counts from 1
	// Table is the version of the table that the work reads. With ClaimWork, it was loaded under the claim. With
	// ClaimCommit, it is nil unless the work sets it.
	Table *table.Table
	// Files records what the work writes. The round deletes the files that it does not commit, unless the outcome of a
	// commit request is in doubt.
	Files  *tableio.Files
	Result result.Round // the round's entry in the step's report

	committer *Committer
	started   time.Time

	// writtenAt is the wall clock time just before the round's first file was written. The commit fails once that time
	// is so long ago that orphan removal may have deleted the files.
	writtenAt time.Time
	// earlierFiles has the sizes in bytes, by path, of the files that the commit references but Files has not recorded,
	// such as the outputs of workers. They are checked before the commit. UseEarlierFiles sets them.
	earlierFiles map[string]int64

	// callerSummary is nil unless another program commits the request, and then has that program's own summary entries.
	// See Handover.
	callerSummary iceberg.Properties

	stepCtx    context.Context         // parent of every claim; unlike the work's context, it outlives a lost claim
	cancelWork context.CancelCauseFunc // cancels the work's context; called when the claim is lost
	backoffs   chan struct{}           // signals that the work is in a backoff, so that the hold may yield early
	// hold is the round's current possession of the claim. It is nil before acquire and after release, but stays set if
	// the round yields.
	hold  *hold
	holds int // how often the claim was acquired
	// commitHold is how long the round keeps the claim before it yields, even if Config.MaxHold is shorter. Only a
	// backoff ends that time early. It is zero until the round acquires the claim for finished work or for a retry. It
	// is then MinCommitHold, and doubles whenever it was too short to commit.
	commitHold time.Duration
}

func (c *Committer) newRound() *Round {
	n := c.nextRound()
	files := tableio.New()
	files.CheckSources = c.Ownership.RejectForeignFiles
	return &Round{Number: n, Result: result.Round{Round: n}, Files: files, committer: c, started: time.Now()}
}

// Elapsed returns the duration of the round so far, without the time that it waited for the claim.
func (r *Round) Elapsed() time.Duration {
	return time.Since(r.started) - time.Duration(r.Result.ClaimWait)
}

// UseEarlierFiles declares that the commit references files that Round.Files has not recorded, such as the outputs of
// workers. sizes has their sizes in bytes, by path, and writtenAt is when the writing began. The commit then fails if
// one of the files is missing or has another size, or if the files are old enough for orphan removal.
func (r *Round) UseEarlierFiles(sizes map[string]int64, writtenAt time.Time) {
	r.earlierFiles = sizes
	r.writtenAt = writtenAt.Round(0)
}

// Summary returns the properties that the round's snapshot must have if it is added to tbl. They identify the round,
// and repeat the bookmarks of other writers. Call it for each request, because a concurrent commit moves the bookmarks.
func (r *Round) Summary(tbl *table.Table) iceberg.Properties {
	cfg := r.committer.cfg
	summary := bookmark.Inherited(tbl, cfg.SummaryKeys)
	if r.callerSummary != nil {
		return writer.WithCopies(r.callerSummary, summary)
	}
	summary[history.KeyRunID] = cfg.RunID
	summary[history.KeyRound] = r.label()
	summary[writer.EngineNameKey] = writer.Compactor
	summary[writer.EngineVersionKey] = cfg.Version
	writer.PassOnMark(summary, tbl)
	return summary
}

// NewSnapshot returns the Change that Prepared.Stage should return for a commit that adds one snapshot. The snapshot
// must have the properties of Round.Summary, by which it is recognized if the catalog's response is lost.
func (r *Round) NewSnapshot() Change {
	return snapshotChange{runID: r.committer.cfg.RunID, round: r.label()}
}

// label returns the name of the round in its snapshot's summary (history.KeyRound), such as "2" for a compaction, or
// "manifests" and "manifests-2" for another step. The name differs from those of the run's earlier commits to the
// table, so that an earlier commit is never mistaken for a commit whose outcome is unknown.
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

// Guard runs effect, which changes storage without a commit, under the protection of the claim. Orphan removal deletes
// its files this way. Guard verifies the claim first, and does not yield it until effect returns. effect must return by
// the deadline that it receives. Its success counts as progress, which restores the step's retries.
//
// If the round has to yield during effect, the context of effect is canceled with ErrYielded after yieldGrace. If the
// round has already yielded, or Claim.IsRecent is false, Guard returns an error that wraps ErrYielded without calling
// effect. Work.Prepare should return that error, which ends the round but not the step.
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

// CheckNotExpired finds out whether the work has failed to read a file because of a concurrent expiration, rather than
// because the table is broken. It returns ErrInvalidated if one of the failures is a missing file, and the current
// snapshot of r.Table has expired since. The work can then be prepared again on a newer snapshot. Otherwise it returns
// nil.
//
// The round itself checks any error that Work.Prepare returns. Work calls CheckNotExpired for errors that it would only
// report, such as those of single file groups.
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

// execute runs the whole round. It prepares and commits the work. If other writers may still commit deletes against the
// files that the work has replaced, it then calls watchLateDeletes. Finally, it deletes the files that are known not to
// be committed.
func (r *Round) execute(ctx context.Context, scope Scope, prepare func(context.Context, *Round) (Prepared, error)) error {
	t := &transaction{round: r, committer: r.committer, sampled: map[string]bool{}}
	err := r.commit(ctx, t, scope, prepare)
	if work := t.exposedRewrite(); work != nil && t.applied != nil {
		err = t.watchLateDeletes(ctx, work) // The commit was applied, so this replaces no error.
	}
	t.cleanUp(ctx)
	return err
}

// commit prepares and commits the work through t, and releases the claim even after a panic. It returns nil if the work
// was committed or there was nothing to commit. The work runs under a context that is canceled if the claim is lost.
func (r *Round) commit(ctx context.Context, t *transaction, scope Scope, prepare func(context.Context, *Round) (Prepared, error)) error {
	r.stepCtx = ctx
	r.backoffs = make(chan struct{}, 1)
	ctx, r.cancelWork = context.WithCancelCause(backoff.WithObserver(ctx, r.noteBackoff))
	defer r.end()

	err := t.prepareAndCommit(ctx, scope, prepare)
	if errors.Is(err, ErrNothingToCommit) {
		return nil
	}

	// Find the real cause of a failure while the round still has its claim: a lost claim, an expired snapshot or a
	// conflict.
	err = r.classify(ctx, err)
	if expiredErr := r.CheckNotExpired(ctx, err); expiredErr != nil {
		err = expiredErr
	}
	if errors.Is(err, ErrInvalidated) && t.conflicted {
		err = outcome.Mark(outcome.ErrConflict, err)
	}
	return err
}

// end releases the claim, cancels the work's context, and adds the round to the step's result. If the round never got
// the claim, or only watched for writers after a rewrite, end adds only its times.
func (r *Round) end() {
	r.release()
	r.cancelWork(nil)

	// A wait that timed out, or a hold that only watched for writers, is not listed as a round. Its time still counts.
	step := &r.committer.Result
	if r.Result.Attempts > 0 || (r.holds > 0 && !r.committer.isWatchingLateDeletes) {
		step.AddRound(r.Result)
	} else {
		step.ClaimWait += r.Result.ClaimWait
		step.ClaimHold += r.Result.ClaimHold
	}
}

// classify wraps err, the error of the round's work, in ErrClaimLost if the claim was lost, because the loss may have
// caused the error. ctx is the work's context. It returns err unchanged if the whole step was canceled, or if err
// already wraps ErrIntegrity, ErrAmbiguous, ErrConflict or ErrClaimLost.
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

// holdsClaim reports whether the round holds the claim, has not yielded it, and can still rely on it (Claim.IsRecent).
// If not, the round must acquire the claim again and reload the table. It sends no request.
func (r *Round) holdsClaim() bool { return r.hold != nil && r.hold.checkExclusive() == nil }

const (
	// MinCommitHold is how long a round that acquires the claim to commit finished work keeps it before yielding, even
	// if Config.MaxHold is shorter. A very short MaxHold would otherwise keep the round from ever committing.
	MinCommitHold = 2 * time.Second
	// maxCommitHold is the upper limit of the time that a round gets to commit finished work before it yields. That
	// time starts at MinCommitHold, and doubles whenever it was too short. Each writer that commits in between causes
	// the request to be staged again, so a slow store needs a longer hold.
	maxCommitHold = 32 * time.Second
)

// acquire waits for the claim, after releasing any claim that the round still has, and sets r.hold. It also decides how
// soon the round will yield the new claim to a waiting writer. finishing is true if the round has already done its
// work, and needs the claim only to commit.
func (r *Round) acquire(finishing bool) error {
	c := r.committer
	r.release()
	isRetry := c.retries.attempts > 0
	if finishing || isRetry {
		r.commitHold = max(r.commitHold, MinCommitHold)
	}

	// The run's deadline normally shortens the wait for the claim. While replication lags, checkLag enforces the deadline
	// instead, and gives a better reason.
	waitsInFull := finishing || c.isOvertime || c.retries.isLagging

	requestedAt := time.Now()
	claim, err := c.cfg.Claimer.Acquire(r.stepCtx, ClaimRequest{
		Table:      c.tbl.Identifier(),
		UUID:       c.identity.UUID(),
		Finishing:  waitsInFull,
		KeepRecent: isRetry, // Behind slow writers or on a slow store, every new claim would be too old again.
	})
	if err != nil {
		r.Result.ClaimWait += result.Seconds(time.Since(requestedAt))
		return fmt.Errorf("claim %s: %w", c.Name(), err)
	}
	r.Result.ClaimWait += result.Seconds(claim.Waited())
	r.Result.Yields = r.holds
	r.holds++

	// Start the hold. Losing the claim cancels the work, but yielding does not.
	r.hold = newHold(r.stepCtx, claim, c.Log, r.cancelWork)
	r.hold.isKeptRecent = isRetry
	select {
	case <-r.backoffs: // Discard the signal of a backoff that preceded this hold.
	default:
	}

	// Decide when to yield. If neither case applies, the round keeps the claim throughout.
	switch {
	case c.cfg.StaleWriters && !finishing:
		// Yield without waiting for MaxHold, so that no queue forms. Writers that queue together have read the same
		// snapshot, so their updates of one row would duplicate the row.
		r.hold.yieldAfter(r.commitHold, r.backoffs)
	case c.cfg.MaxHold > 0:
		r.hold.yieldAfter(max(c.cfg.MaxHold, r.commitHold), r.backoffs)
	}
	return nil
}

// release releases the round's claim, if it has one, and adds the time for which the claim was held to the round's
// result.
func (r *Round) release() {
	if r.hold == nil {
		return
	}
	held := result.Seconds(r.hold.end())
	r.Result.ClaimHold += held
	r.Result.LongestHold = max(r.Result.LongestHold, held)
	r.hold = nil
}

// noteBackoff signals that the work is waiting to retry something, so that the round may yield the claim before
// Config.MaxHold has passed. It never blocks.
func (r *Round) noteBackoff() {
	select {
	case r.backoffs <- struct{}{}:
	default:
	}
}

// awaitRetry counts a commit attempt that failed with cause, and reports whether the step may try again. If so, it
// first sleeps for the backoff, or until ctx ends. It releases the claim before it sleeps, unless Config.MaxHold is 0.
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
