package commit

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/gc"
	"compactor/internal/iceberg/history"
	"compactor/internal/outcome"
	"compactor/internal/result"
)

// transaction commits one result of Work.Prepare, with as many requests as that takes.
type transaction struct {
	round     *Round
	committer *Committer
	work      Prepared
	// preparedIn is the number of the hold during which Work.Prepare was called, or 0 without the claim.
	preparedIn int

	base     *table.Table // loaded during the current hold; nil if it must be loaded again
	loadedAt time.Time
	validOn  *table.Table // the version that the work was prepared or last rebased on; nil if unknown

	request     *Request // staged on validOn, or nil
	stagedFrom  int      // how many files were written before it
	superseded  []string // files written for earlier requests
	conflicted  bool     // a request has met a concurrent commit
	isConfirmed bool     // storage was checked during the current hold, after the work was prepared

	sampled    map[string]bool // files that took too long to confirm, by path; see confirmStorage
	sampleSize int

	// inDoubt is a request that the catalog has applied or could still apply. It keeps all files.
	inDoubt *Request
	// keepsFiles is true once a request may have applied despite its response. Reloads then decide
	// whether another request follows, but never that a file can be deleted.
	keepsFiles bool
	applied    *verdict // nil until the work is known to be committed
}

func (t *transaction) prepareAndCommit(ctx context.Context, scope Scope, prepare func(context.Context, *Round) (Prepared, error)) (err error) {
	r := t.round
	if scope == ClaimWork {
		if err := t.loadUnderClaim(ctx); err != nil {
			return err
		}
		r.Table = t.base
		t.validOn = t.base
	}

	r.writtenAt = time.Now().Round(0)
	t.preparedIn = r.holds
	if t.work, err = prepare(ctx, r); err != nil || t.work == nil {
		return err
	}

	t.loadedAt = time.Now()
	for t.applied == nil {
		switch err := t.attempt(ctx); {
		case errors.Is(err, ErrYielded):
			if err := t.committer.checkLag(ctx, err); err != nil {
				return err
			}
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
	t.work.Committed(t.applied.snapshotID)
	return nil
}

// attempt sends at most one request. It returns nil if the work is committed or another attempt may follow.
func (t *transaction) attempt(ctx context.Context) error {
	if err := t.loadUnderClaim(ctx); err != nil || t.applied != nil {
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

	if err == nil {
		t.applied = &v
		return nil
	}
	if !v.notApplied {
		t.inDoubt = &req
	}

	switch {
	case v.throttled != nil:
		t.isConfirmed = false // Storage can change during the backoff, even if the claim is kept.
		return t.awaitThrottling(ctx, req, v.throttled)
	case v.current != nil:
		return t.awaitConflictRetry(ctx, v.current, err)
	case v.notApplied && len(req.staged.Updates) > len(t.request.staged.Updates) && isUpdateRejected(err):
		t.committer.Log.Warn().Err(err).Msg("the catalog rejected a commit that keeps table statistics; retrying without them")
		t.committer.StopInheritingStatistics()
		return nil
	}
	return err
}

// loadUnderClaim ensures that the claim is held, and that base was loaded during this hold. No writer that
// uses the claim can then move the branch before a request that is sent during the same hold.
func (t *transaction) loadUnderClaim(ctx context.Context) error {
	r, c := t.round, t.committer
	if !r.holdsClaim() {
		t.base = nil
		t.isConfirmed = false

		// Uploads that outlasted the previous hold must not use up the next, or look like deleted files.
		if err := r.Files.Flush(); err != nil {
			return err
		}
		if err := r.acquire(t.work != nil || c.isFollowing); err != nil {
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
	if r.Number == 1 && r.holds == 1 && t.request == nil {
		c.Result.SnapshotBefore = history.Head(current)
		c.Result.SnapshotAfter = history.Head(current)
	}
	return t.advance(ctx, current)
}

// advance makes current the base, and settles the request in doubt if current shows its outcome.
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
			// Every request asserts the branch's head. Once that has moved, no request sent so far can
			// apply. Until then one still could, but the assertion keeps it and a retry from both applying.
			t.inDoubt = nil
		}
	}

	t.base = current
	t.loadedAt = time.Now()
	t.round.Result.Parent = history.Head(current)
	return nil
}

// stage ensures that request is staged on base.
func (t *transaction) stage(ctx context.Context) error {
	// A writer that bypasses the catalog causes no conflict, and may have committed during the work.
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

	if err := t.committer.checkPublished(t.base); err != nil {
		return err
	}

	// The files of an earlier request are deleted only after the commit, because this one may reuse them.
	created := t.round.Files.Created()
	if t.request != nil {
		t.superseded = append(t.superseded, created[t.stagedFrom:]...)
	}
	t.stagedFrom = len(created)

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

// isSameVersion reports whether two loads of a table returned the same metadata. A catalog need not
// name the metadata file.
func isSameVersion(a, b *table.Table) bool {
	return a == b || (a.MetadataLocation() != "" && a.MetadataLocation() == b.MetadataLocation() &&
		history.HeadString(a) == history.HeadString(b))
}

// awaitConflictRetry returns conflict unless another attempt may follow. current shows the concurrent commit.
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

	// After a backoff, the version that resolved the conflict is likely stale.
	t.validOn = nil
	if t.committer.retries.attempts > immediateRetries {
		t.base = nil
	}
	return nil
}

// recordConcurrentCommits reports and logs the snapshots that are in current but not in before.
func (t *transaction) recordConcurrentCommits(before, current *table.Table) {
	c := t.committer
	for _, snap := range current.Metadata().Snapshots() {
		if before.Metadata().SnapshotByID(snap.SnapshotID) != nil {
			continue
		}

		summary := history.Summary(&snap)
		commit := result.ConcurrentCommit{SnapshotID: snap.SnapshotID, Operation: string(summary.Operation), Engine: history.Engine(summary.Properties)}
		c.Result.ConcurrentCommits = append(c.Result.ConcurrentCommits, commit)
		c.Log.Warn().Str("snapshot", history.Describe(&snap)).Msg("another writer has committed without the claim")
	}
}

// cleanUp deletes the files that no commit can reference, and reports the others as kept.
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

	isCertain = isCertain && !t.keepsFiles
	if isCertain && len(unused) > 0 {
		err := gc.DeleteUncommitted(ctx, c.tbl, unused)
		isCertain = err == nil
		if !isCertain {
			c.Log.Warn().Err(err).Msg("uncommitted files are left behind")
		}
	}
	if !isCertain {
		c.Result.KeptFiles = append(c.Result.KeptFiles, unused...)
	}
}
