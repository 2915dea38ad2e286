package commit

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/catalog"
	"compactor/internal/gc"
	"compactor/internal/iceberg/history"
	"compactor/internal/iceberg/writer"
	"compactor/internal/outcome"
	"compactor/internal/result"
)

// transaction is the state of a round's commit across its attempts. It commits one result of Work.Prepare, and sends as
// many requests as conflicts, outages and yields make necessary. It also tracks which of the round's files are safe
// to delete afterward.
type transaction struct {
	round     *Round
	committer *Committer
	work      Prepared
	// preparedIn is how often the round had acquired the claim (Round.holds) when Work.Prepare was called, so 0 means
	// that the claim was not held. If Round.holds is higher later, the claim has not protected the work's files
	// throughout.
	preparedIn int

	base     *table.Table // the version to commit on, loaded during the current hold; nil if it must be loaded again
	loadedAt time.Time    // start of the reported commit window: when base was loaded or, if later, the work was done
	validOn  *table.Table // the version that the work was prepared or last rebased on; nil if unknown

	request *Request // the latest request, which was staged on validOn; nil before the first
	// stagedFrom is how many files the round had written before it staged the latest request. The files after those
	// were written for that request.
	stagedFrom  int
	superseded  []string // files that were written for earlier requests
	conflicted  bool     // a concurrent commit has made a request fail
	isConfirmed bool     // ownership and files were checked during the current hold, after the work was prepared
	// droppedStatistics is true if a request was repeated without its statistics, because the catalog had rejected it.
	droppedStatistics bool
	hasRenewedToken   bool // a request was repeated with a new token

	// sampled has the paths of the files that took too long to look up in storage before the commit (confirmStorage).
	// If the round acquires the claim again, it looks up only a sample of them.
	sampled map[string]bool
	// sampleSize is the most files of sampled that are looked up again after each acquisition of the claim.
	sampleSize int

	// inDoubt is a request whose outcome is unknown: the catalog may have applied it, or could still apply it. Such a
	// request keeps the round from deleting the files that it may reference.
	inDoubt *Request
	// keepsFiles forbids deleting any of the round's files. It is set once a request may have been applied although its
	// response was not a success. Reloads then still decide whether another request follows, but are not trusted to
	// show that a file is unused.
	keepsFiles bool
	// rejected is the latest request that received an error status, and that a reload has not found in the table. It is
	// treated as failed, but the reload may have been stale. Unless a retry succeeds, the round therefore keeps its files
	// and records them for the next run.
	rejected *Request
	applied  *verdict // nil until the work is known to be committed
}

// prepareAndCommit calls prepare once, and then attempts to commit its result until that succeeds, fails for good, or
// runs out of retries. It returns nil without a commit if prepare returns no work. scope determines whether the claim
// is acquired before or after prepare. The caller releases the claim.
func (t *transaction) prepareAndCommit(ctx context.Context, scope Scope, prepare func(context.Context, *Round) (Prepared, error)) (err error) {
	r := t.round
	if scope == ClaimWork {
		if err := t.loadUnderClaim(ctx); err != nil {
			return err
		}
		r.Table = t.base
		t.validOn = t.base
	}

	// Write the files. The round may yield during this stage, which does not interrupt the work. Round(0) makes the age
	// of the files follow the wall clock.
	r.writtenAt = time.Now().Round(0)
	t.preparedIn = r.holds
	if t.work, err = prepare(ctx, r); err != nil || t.work == nil {
		return err
	}

	// Commit. An attempt handles conflicts, outages and throttling itself, which leaves yields to this loop.
	t.loadedAt = time.Now()
	for t.applied == nil {
		err := t.attempt(ctx)
		switch {
		case errors.Is(err, ErrYielded):
			if err := t.committer.checkLag(ctx, err); err != nil {
				return err
			}

			// If the hold was too short to stage and send the request, double the next. For example, with a MaxHold of
			// 1s, busy writers and 3s of staging, a hold of 2s fails and the next, of 4s, succeeds. r.hold is nil if
			// the round gave way on purpose, in yieldToStaleWriters.
			if ranOutOfTime := r.hold != nil; ranOutOfTime {
				r.commitHold = min(2*r.commitHold, maxCommitHold)
			}
			if !r.awaitRetry(ctx, err) {
				return t.committer.retries.exhausted(err)
			}
		case err != nil:
			return err
		}
	}

	r.Result.Committed = true
	r.Result.ConfirmedByReload = t.applied.metadata == nil
	t.committer.Result.AddMovedBranches(t.request.followers())
	t.work.Committed(t.applied.snapshotID)
	return nil
}

// attempt makes one attempt to commit the prepared work, and sends at most one request. It returns nil if the work is
// committed, in which case t.applied is set, or if another attempt should follow. After ErrYielded, nothing was sent,
// and the caller may try again too. Any other error ends the round.
func (t *transaction) attempt(ctx context.Context) error {
	// Get the claim, and a request that is based on a table loaded under that claim. The load may show that an earlier
	// request was applied after all, and the work must then not be committed twice.
	err := t.loadUnderClaim(ctx)
	if catalog.IsUnavailable(err) && t.inDoubt == nil {
		return t.awaitCatalog(ctx, err)
	}
	if err != nil || t.applied != nil {
		return err
	}
	if err := t.stage(ctx); err != nil {
		return err
	}
	if err := t.yieldToStaleWriters(); err != nil {
		return err
	}

	r := t.round
	t.committer.retries.start()
	req, v, err := t.send(ctx)
	if errors.Is(err, ErrYielded) {
		return err
	}
	r.Result.Attempts++
	r.Result.CommitWindow = result.Seconds(time.Since(t.loadedAt))

	// Record the outcome. A request that is not known to have failed keeps cleanUp from deleting its files.
	if err == nil {
		t.applied = &v
		return nil
	}
	if !v.notApplied {
		t.inDoubt = &req
	}

	// These failures allow a retry: throttling, a concurrent commit, an outage that kept the request from being sent,
	// and the rejection of the token or of an optional part.
	hasNewToken := t.mayRetryWithNewToken(err)
	t.hasRenewedToken = t.hasRenewedToken || hasNewToken
	switch {
	case v.throttled != nil: // The outcome is still unknown.
		t.isConfirmed = false // Storage can change during the backoff, even if the claim is kept.
		return t.awaitThrottling(ctx, req, v.throttled)
	case v.current != nil: // A concurrent commit has won, and current is the reloaded table.
		return t.awaitConflictRetry(ctx, v.current, err)
	case v.notApplied && catalog.IsUnavailable(err):
		return t.awaitCatalog(ctx, err)
	case v.notApplied && hasNewToken:
		t.committer.Log.Info().Err(err).Msg("the catalog rejected the token of a commit; retrying with a new token")
		return nil
	}
	if t.fallBack(req, v, err) {
		return nil
	}
	return err
}

// loadUnderClaim acquires the claim unless the round still holds it, and reloads t.base unless that table was loaded
// during the current hold. No writer that uses the claim can then move the branch before a request that is sent during
// the same hold. If the reload shows that an earlier request was applied, t.applied is set instead.
func (t *transaction) loadUnderClaim(ctx context.Context) error {
	r, c := t.round, t.committer
	if !r.holdsClaim() {
		t.base = nil
		t.isConfirmed = false

		// Finish pending uploads first. They would otherwise use up the new hold, or look like deleted files.
		if err := r.Files.Flush(); err != nil {
			return err
		}
		if err := r.acquire(t.work != nil || c.isWatchingLateDeletes); err != nil {
			return err
		}
	}
	if t.base != nil {
		return nil
	}

	current, err := c.Reload(ctx)
	if err != nil {
		return err
	}

	// The step began with a table that was loaded without the claim. Report the snapshot that it really starts from.
	if r.Number == 1 && r.holds == 1 && t.request == nil {
		c.Result.SnapshotBefore = history.Head(current)
		c.Result.SnapshotAfter = history.Head(current)
	}
	return t.advance(ctx, current)
}

// advance sets t.base, the version on which the next request commits, to current, a table that was just reloaded. If
// the outcome of an earlier request is unknown, advance first looks for that request's change in current. If the change
// is there, it sets t.applied and leaves t.base unchanged. The error wraps ErrAmbiguous if that search fails.
func (t *transaction) advance(ctx context.Context, current *table.Table) error {
	if req := t.inDoubt; req != nil {
		applied, id, err := req.change.IsApplied(ctx, *req, current)
		switch {
		case err != nil:
			return fmt.Errorf("commit %s: %w; %s: %w", t.committer.Name(), outcome.ErrAmbiguous, req.change.KeptFiles(), err)
		case applied:
			t.applied = &verdict{snapshotID: id}
			return nil
		case history.HeadString(current) != history.HeadString(req.base):
			// Every request asserts the branch's head. Once the head has moved, no request sent so far can apply.
			// Until then an earlier request still could, but the assertion keeps it and a retry from both applying.
			t.inDoubt = nil
		}
	}

	t.base = current
	t.loadedAt = time.Now()
	t.round.Result.Parent = history.Head(current)
	return nil
}

// stage builds t.request, the request that commits the work on t.base. Once per acquisition of the claim, it first
// checks that no other system controls the table, and calls confirmStorage. It rebases the work if the table has
// changed since the work was prepared or last rebased. If the table is unchanged, it keeps an existing request.
func (t *transaction) stage(ctx context.Context) error {
	// Check ownership and files once per hold. A writer that bypasses the catalog causes no conflict, and may have
	// committed during the work.
	if !t.isConfirmed {
		if err := t.committer.Ownership.CheckCommit(ctx, t.base); err != nil {
			return err
		}
		if err := t.confirmStorage(ctx); err != nil {
			return err
		}
		t.isConfirmed = true
	}

	isValid := t.validOn != nil && isSameVersion(t.validOn, t.base)
	if isValid && t.request != nil {
		return nil
	}

	// A write-audit-publish job may have started since the step began.
	if err := t.committer.checkPublished(t.base); err != nil {
		return err
	}

	// The files of an earlier request are deleted only after the commit, because this one may reuse them.
	created := t.round.Files.Created()
	if t.request != nil {
		t.superseded = append(t.superseded, created[t.stagedFrom:]...)
	}
	t.stagedFrom = len(created)

	// Rebase before staging. Otherwise the commit could undo a concurrent one, for example by restoring deleted rows.
	if !isValid {
		if err := t.work.Rebase(ctx, t.base); err != nil {
			return err
		}
		t.validOn = t.base
	}
	staged, change, err := t.work.Stage(ctx, t.base)
	if err != nil {
		return fmt.Errorf("stage commit of %s: %w", t.committer.Name(), err)
	}
	t.request = &Request{base: t.base, staged: staged, change: change, files: t.round.Files}
	return nil
}

// isSameVersion reports whether two loads of a table are known to have returned the same metadata. If the catalog does
// not name the metadata file, two separate loads count as different.
func isSameVersion(a, b *table.Table) bool {
	return a == b || (a.MetadataLocation() != "" && a.MetadataLocation() == b.MetadataLocation() &&
		history.HeadString(a) == history.HeadString(b))
}

// awaitConflictRetry prepares the next attempt after a request has failed with the error conflict. current is the
// reloaded table, which contains the concurrent commit. awaitConflictRetry reports that commit and backs off. It
// returns nil if another attempt may follow, or if an earlier request turns out to be applied. It returns conflict if
// no retries are left or ctx has ended.
func (t *transaction) awaitConflictRetry(ctx context.Context, current *table.Table, conflict error) error {
	t.recordConcurrentCommits(t.base, current)
	t.conflicted = true
	parent := t.round.Result.Parent
	if err := t.advance(ctx, current); err != nil || t.applied != nil {
		return err
	}
	if !t.round.awaitRetry(ctx, conflict) || ctx.Err() != nil {
		t.round.Result.Parent = parent // No request was sent on current.
		return conflict
	}

	// The next attempt must rebase. After a backoff it must also reload, because current is then likely outdated.
	t.validOn = nil
	if t.committer.retries.attempts > immediateRetries {
		t.base = nil
	}
	return nil
}

// recordConcurrentCommits logs the snapshots that are in current but not in before, and adds them to the step's result.
// Both tables were loaded under the claim, so those snapshots come from writers that do not use it.
func (t *transaction) recordConcurrentCommits(before, current *table.Table) {
	c := t.committer
	for _, snap := range current.Metadata().Snapshots() {
		if before.Metadata().SnapshotByID(snap.SnapshotID) != nil {
			continue
		}

		summary := history.Summary(&snap)
		commit := result.ConcurrentCommit{SnapshotID: snap.SnapshotID, Operation: string(summary.Operation), Engine: writer.Of(&snap).Name}
		c.Result.ConcurrentCommits = append(c.Result.ConcurrentCommits, commit)
		c.Log.Warn().Str("snapshot", history.Describe(&snap)).Msg("another writer has committed without the claim")
	}
}

// cleanUp deletes the files that the round has written but not committed: all of them if nothing was committed, and
// otherwise those that Prepared.Unused returns. If a request with an uncertain outcome could reference them, or if
// deleting fails, it reports them as kept and leaves them to orphan removal. After a rejection, it also keeps them, but
// records them for the next run.
//
// After a commit for which this process wrote the metadata file, it also deletes old metadata files, if the table sets
// write.metadata.delete-after-commit.enabled.
func (t *transaction) cleanUp(ctx context.Context) {
	c, files := t.committer, t.round.Files
	defer files.Close()

	unused := files.Created()
	isCertain := t.inDoubt == nil
	if t.applied != nil {
		// Without a success response, the request that was applied may be an earlier one, which references
		// files that the last request does not.
		unused = t.work.Unused(t.superseded)
		isCertain = t.applied.metadata != nil
		if isCertain && c.cfg.Catalog.IsMetastore() {
			if err := gc.DeleteOldMetadata(ctx, c.Ownership, t.base, t.applied.metadata); err != nil {
				c.Log.Warn().Err(err).Msg("cannot delete old metadata files after the commit")
			}
		}
	}

	if len(unused) == 0 {
		return
	}

	switch {
	case !isCertain || t.keepsFiles:
		// Any doubt keeps the files. An orphan only costs storage, but deleting a committed file would break the table.
	case t.rejected != nil && t.applied == nil:
		t.recordRejected(ctx, unused)
	default:
		err := gc.DeleteUncommitted(ctx, c.tbl, unused)
		if err == nil {
			return
		}
		c.Log.Warn().Err(err).Msg("uncommitted files are left behind")
	}
	c.Result.KeptFiles = append(c.Result.KeptFiles, unused...)
}
