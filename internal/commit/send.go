package commit

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/catalog"
	"compactor/internal/iceberg/branchview"
	"compactor/internal/iceberg/history"
	"compactor/internal/outcome"
)

// verdict is what is known about the outcome of a commit request. It comes with an error, which is nil if the request
// was applied. After an error, the request may still have been applied unless notApplied is set.
type verdict struct {
	snapshotID int64          // head of the branch after the commit
	metadata   table.Metadata // from the success response; nil if only a reload showed the commit
	notApplied bool           // the request has failed for good; see also transaction.rejected
	// current is the table as reloaded under the claim. It is set only if a concurrent commit caused
	// the request to fail.
	current *table.Table
	// throttled is the catalog's response if it asked for a retry, after a delay or with a new token. The outcome is then
	// still unknown.
	throttled *catalog.CommitError
	// isUnexplainedConflict is true if the catalog reported a conflict, although the table has stayed unchanged.
	isUnexplainedConflict bool
}

// send runs the last checks on the staged request, verifies the claim, and sends the request at most once. It returns
// the request as it was sent, which may also attach the table's statistics, and what is known about its outcome.
//
// After a failed check, ErrYielded or ErrClaimLost, nothing was sent. A request that was sent may fail with
// ErrConflict, ErrAmbiguous or the catalog's response. The verdict is valid even with an error.
func (t *transaction) send(ctx context.Context) (req Request, v verdict, err error) {
	req = *t.request
	v = verdict{notApplied: true}
	if v.current, err = t.checkBranchUnchanged(ctx); err != nil {
		return req, v, err
	}
	if req.staged.Updates, err = t.committer.withStatistics(ctx, req); err != nil {
		return req, v, err
	}

	// A bug in staging must not cause an unrelated update or a commit without compare-and-swap.
	if err := checkRequest(req, t.committer.permittedBranches(req.base)...); err != nil {
		return req, v, err
	}

	// Verify the claim as late as possible. Only checkBeforeSend follows, and it is bounded by the claim's deadline.
	deadline, err := t.verifyClaim(ctx)
	if err != nil {
		return req, v, err
	}
	if v.current, err = t.checkBeforeSend(ctx, deadline); err != nil {
		return req, v, err
	}

	// This is the last chance to stop, because a request in flight ignores cancellation.
	if ctx.Err() != nil {
		return req, v, fmt.Errorf("commit %s: %w", t.committer.Name(), context.Cause(ctx))
	}

	// Keep the claim until the outcome is known, so that this request cannot change the table under the next holder.
	err = t.round.hold.pin(func() (err error) {
		v, err = t.exchange(ctx, req, deadline)
		return err
	})
	return req, v, err
}

// checkBranchUnchanged reloads the table before a commit that may move a branch other than main, to detect concurrent
// changes that the catalog would not reject. If the branch's ref, its followers or the table's last sequence number have
// changed, it returns the current table and ErrConflict. Otherwise it returns a nil table.
//
// A requirement asserts only the snapshot ID of a ref. The catalog would let the request restore old retention
// settings, overwrite a tag that has replaced the branch, or leave a new follower behind.
//
// The check matters most for the first request, which may be based on a table that was loaded when the round began. It
// is skipped after a conflict, which has reloaded the table.
func (t *transaction) checkBranchUnchanged(ctx context.Context) (*table.Table, error) {
	branch := branchview.Name(t.base)
	mayMoveFollowers := t.request.change.Allows(table.UpdateSetSnapshotRef) && (mayHaveFollowers(t.base) || len(t.request.followers()) > 0)
	if (branch == table.MainBranch && !mayMoveFollowers) || t.conflicted {
		return nil, nil
	}
	current, err := t.reloadDuringHold(ctx)
	if err != nil {
		return nil, err
	}

	// A commit to any other branch takes the sequence number and the row IDs that the request uses.
	if haveSameRefs(t.base, current, t.request.followers()) && t.base.Metadata().LastSequenceNumber() == current.Metadata().LastSequenceNumber() {
		return nil, nil
	}
	return current, fmt.Errorf("commit %s on snapshot %s: the table was modified concurrently, and %s is at %s: %w",
		t.committer.Name(), history.HeadString(t.base), branch, history.Describe(current.CurrentSnapshot()), outcome.ErrConflict)
}

// checkBeforeSend reloads the table and calls SendChecker.CheckBeforeSend, if the request's Change implements it. It
// must finish by the deadline. If the error wraps ErrConflict, it also returns the reloaded table, on which the caller
// rebases. Otherwise the table is nil.
func (t *transaction) checkBeforeSend(ctx context.Context, deadline time.Time) (*table.Table, error) {
	checker, ok := t.request.change.(SendChecker)
	if !ok {
		return nil, nil
	}

	ctx, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()
	current, err := t.reloadDuringHold(ctx)
	if err == nil {
		err = checker.CheckBeforeSend(t.base, current)
	}
	if err != nil {
		err = fmt.Errorf("check %s before commit: %w", t.committer.Name(), err)
	}
	if !errors.Is(err, outcome.ErrConflict) {
		current = nil
	}
	return current, err
}

// reloadDuringHold reloads the table, and returns ErrYielded if the round no longer has the claim afterward. Any
// difference between the returned table and t.base therefore comes from a writer that does not use the claim.
func (t *transaction) reloadDuringHold(ctx context.Context) (*table.Table, error) {
	current, reloadErr := t.committer.Reload(ctx)
	if yieldErr := t.round.hold.checkExclusive(); yieldErr != nil {
		return nil, yieldErr // It takes precedence over a failed reload.
	}
	return current, reloadErr
}

// maxVerificationAge is the longest time that may pass in verifyClaim after the claim was verified, while uploads
// finish. After a longer wait, the claim is verified again before the commit request is sent.
const maxVerificationAge = time.Second

// verifyClaim verifies that the claim is still held, and waits until every file that the request references is
// uploaded. It returns the deadline for the catalog's response. It also fails if the files are old enough for orphan
// removal.
func (t *transaction) verifyClaim(ctx context.Context) (time.Time, error) {
	r := t.round
	for {
		// Verification overlaps with the last metadata uploads. If they are slow, it is repeated, because the claim may
		// have been lost during the uploads.
		deadline, err := r.hold.verify(ctx)
		if err != nil {
			return deadline, fmt.Errorf("verify claim before commit: %w", err)
		}
		verifiedAt := time.Now()

		if err := r.Files.Flush(); err != nil {
			return deadline, err
		}
		if time.Since(verifiedAt) <= maxVerificationAge {
			return deadline, CheckFileAge(r.writtenAt)
		}
	}
}

// exchange sends req to the catalog and determines its outcome, reloading the table if the response is inconclusive.
// The error is nil only if the request was applied. The catalog must respond by the deadline, which is that of the
// claim. exchange is the only caller of Catalog.CommitTable.
func (t *transaction) exchange(ctx context.Context, req Request, deadline time.Time) (verdict, error) {
	// The request must finish by the claim's deadline. It ignores cancellation, because abandoning the
	// response would leave the outcome unknown.
	sendCtx, cancel := context.WithDeadline(context.WithoutCancel(ctx), deadline)
	defer cancel()

	c := t.committer
	meta, location, err := c.cfg.Catalog.CommitTable(sendCtx, req.base.Identifier(), req.staged.Requirements, req.staged.Updates)
	switch catalog.Classify(err) {
	case catalog.Committed:
		c.newest = newVersion(meta, location)
		v := verdict{metadata: meta}
		if head := branchview.Metadata(meta, branchview.Name(req.base)).CurrentSnapshot(); head != nil {
			v.snapshotID = head.SnapshotID
		}
		return v, nil
	case catalog.Rejected:
		// A commit that was never sent has failed elsewhere, for example while writing its metadata file.
		if response, ok := errors.AsType[*catalog.CommitError](err); ok && response.Sent {
			err = fmt.Errorf("commit %s: rejected by the catalog: %w", c.Name(), err)
		}
		return t.resolveRejection(sendCtx, req, err)
	case catalog.Conflict:
		return c.resolve(ctx, req, err, conflictReported)
	default:
		// The request may have been applied, so the round must not delete its files, whatever later reloads show.
		t.keepsFiles = true
		if response, ok := errors.AsType[*catalog.CommitError](err); ok && (response.Throttled() || t.mayRetryWithNewToken(err)) {
			return verdict{throttled: response}, response
		}
		return c.resolve(ctx, req, err, noConflictReported)
	}
}

// IsUnsupportedUpdate reports whether err is how catalogs reject an update type that they do not
// support. Such a commit was definitely not applied.
func IsUnsupportedUpdate(err error) bool {
	response, ok := errors.AsType[*catalog.CommitError](err)
	return ok && response.Outcome == catalog.Rejected &&
		slices.Contains([]int{http.StatusBadRequest, http.StatusNotAcceptable, http.StatusUnprocessableEntity}, response.Status)
}
