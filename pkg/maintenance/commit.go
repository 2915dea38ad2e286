package maintenance

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/catalog"
	"compactor/internal/iceberg/branchview"
	"compactor/internal/outcome"
	"compactor/internal/tableio"
)

// commitRequest is a staged commit together with the table version that it is based on.
type commitRequest struct {
	base      *table.Table // loaded under the claim; the request asserts the head of its branch
	staged    table.TableCommit
	change    change
	written   *tableio.Files // files that only this commit can reference
	writtenAt time.Time      // wall clock time before the first of them was written
}

// change describes a kind of commit: the updates it may contain, and how to detect that it was applied.
type change interface {
	// allows reports whether the commit may contain an update with the given action. ref is the branch
	// or tag that the update affects, if any.
	allows(action, ref string) bool
	// precheck runs just before the request is sent, and an error prevents that. It may use the catalog.
	precheck(ctx context.Context, m *Maintainer, base *table.Table) error
	// isApplied reports whether a freshly loaded table contains the change, and in which snapshot.
	isApplied(ctx context.Context, m *Maintainer, req commitRequest, current *table.Table) (bool, int64, error)
	// keptFilesNote tells the operator what happens to the files if the outcome is unknown.
	keptFilesNote() string
}

// commitResult is the known outcome of a commit attempt.
type commitResult struct {
	snapshotID        int64 // head of the branch after the commit
	confirmedByReload bool  // the response was inconclusive, but the reloaded table contains the commit
	notApplied        bool  // the commit was not and cannot be applied, so its files may be deleted
	// current is the table as reloaded under the claim. It is set only if a concurrent commit caused
	// this attempt to fail.
	current *table.Table
	// throttled is set when the catalog asked for a retry. The outcome is then unresolved; see commitWithBackoff.
	throttled *catalog.CommitError
}

// commit checks req, verifies the claim, and sends at most one request to the catalog.
//
// The error wraps ErrClaimLost (nothing was sent), ErrConflict, ErrAmbiguous or the catalog's
// rejection. The result is valid even with an error: notApplied reports whether files may be deleted.
func (m *Maintainer) commit(ctx context.Context, claim Claim, req commitRequest) (commitResult, error) {
	// A bug in staging must not cause an unrelated update or a commit without compare-and-swap.
	branch := branchview.Name(req.base)
	if err := checkUpdates(req.staged.Updates, branch, req.change); err != nil {
		return commitResult{notApplied: true}, err
	}
	if err := checkAssertsHead(req.staged.Requirements, branch, currentHead(req.base)); err != nil {
		return commitResult{notApplied: true}, err
	}

	deadline, err := verifyBeforeSend(ctx, claim, req)
	if err != nil {
		return commitResult{notApplied: true}, err
	}
	checkCtx, cancelCheck := context.WithDeadline(ctx, deadline)
	defer cancelCheck()
	if err := req.change.precheck(checkCtx, m, req.base); err != nil {
		return commitResult{notApplied: true}, fmt.Errorf("check %s before commit: %w", tableName(req.base), err)
	}
	if ctx.Err() != nil {
		return commitResult{notApplied: true}, fmt.Errorf("commit %s: %w", tableName(req.base), context.Cause(ctx))
	}

	// The request must finish by the claim's deadline. It ignores cancellation, because abandoning the
	// response would leave the outcome unknown.
	sendCtx, cancel := context.WithDeadline(context.WithoutCancel(ctx), deadline)
	defer cancel()
	meta, _, err := m.Catalog.CommitTable(sendCtx, req.base.Identifier(), req.staged.Requirements, req.staged.Updates)

	switch catalog.Classify(err) {
	case catalog.Committed:
		m.deleteAfterCommit(ctx, req.base, meta)
		res := commitResult{}
		if head := branchview.Metadata(meta, branch).CurrentSnapshot(); head != nil {
			res.snapshotID = head.SnapshotID
		}
		return res, nil
	case catalog.Rejected:
		err = fmt.Errorf("commit %s: rejected by the catalog: %w", tableName(req.base), err)
		return m.resolveRejection(sendCtx, req, err)
	case catalog.Conflict:
		return m.resolve(ctx, req, err, true)
	default:
		if response, ok := errors.AsType[*catalog.CommitError](err); ok && response.Throttled() {
			return commitResult{throttled: response}, response
		}
		return m.resolve(ctx, req, err, false)
	}
}

// maxVerificationAge is how long a verification of the claim remains valid for sending a request.
const maxVerificationAge = time.Second

// verifyBeforeSend verifies the claim and waits until every file that req references is stored. It
// returns the deadline for the commit request.
func verifyBeforeSend(ctx context.Context, claim Claim, req commitRequest) (time.Time, error) {
	for {
		// Verification overlaps with the last metadata uploads. If they are slow, it is repeated.
		deadline, err := claim.Verify(ctx)
		if err != nil {
			return deadline, fmt.Errorf("verify claim before commit: %w", err)
		}
		verifiedAt := time.Now()

		if err := req.written.Flush(); err != nil {
			return deadline, err
		}
		if time.Since(verifiedAt) <= maxVerificationAge {
			return deadline, checkUncommittedAge(req.writtenAt)
		}
	}
}

// wallClockNow returns the time without a monotonic reading. File ages must use the wall clock, which
// keeps running while the machine is suspended.
func wallClockNow() time.Time { return time.Now().UTC() }

// checkUncommittedAge returns ErrSkipped if files written at writtenAt are old enough for orphan
// removal. They may have been deleted while the claim was free or this process was paused.
func checkUncommittedAge(writtenAt time.Time) error {
	if time.Since(writtenAt) <= MinOrphanAge {
		return nil
	}
	return fmt.Errorf("uncommitted files written at %s are older than %s and may have been removed as orphans; run the command again: %w",
		writtenAt.Format(time.RFC3339), MinOrphanAge, outcome.ErrSkipped)
}

// checkUpdates returns ErrIntegrity if c does not allow one of the updates, or if an update moves a ref
// other than branch.
func checkUpdates(updates []table.Update, branch string, c change) error {
	for _, u := range updates {
		var body struct {
			Ref string `json:"ref-name"`
		}
		if err := decodeAsJSON(u, &body); err != nil {
			return err
		}
		if !c.allows(u.Action(), body.Ref) {
			return fmt.Errorf("staged commit has the unexpected update %q: %w", u.Action(), outcome.ErrIntegrity)
		}
		if u.Action() == table.UpdateSetSnapshotRef && body.Ref != branch {
			return fmt.Errorf("staged commit moves %s instead of %s: %w", body.Ref, branch, outcome.ErrIntegrity)
		}
	}
	return nil
}

// checkAssertsHead returns ErrIntegrity unless reqs assert that branch still points to head, the snapshot that
// was loaded under the claim. A nil head means that the table has no snapshot.
func checkAssertsHead(reqs []table.Requirement, branch string, head *int64) error {
	for _, r := range reqs {
		var body struct {
			Type       string `json:"type"`
			Ref        string `json:"ref"`
			SnapshotID *int64 `json:"snapshot-id"`
		}
		if err := decodeAsJSON(r, &body); err != nil {
			return err
		}
		if body.Type != "assert-ref-snapshot-id" || body.Ref != branch {
			continue
		}

		if deref(head) == deref(body.SnapshotID) {
			return nil
		}
		return fmt.Errorf("staged commit asserts a parent other than the snapshot loaded under the claim: %w", outcome.ErrIntegrity)
	}
	return fmt.Errorf("staged commit does not assert the head of %s: %w", branch, outcome.ErrIntegrity)
}

// decodeAsJSON round-trips part of a commit request through JSON, to read it as the catalog will.
func decodeAsJSON(part, into any) error {
	raw, err := json.Marshal(part)
	if err != nil {
		return fmt.Errorf("encode part of the commit: %w", err)
	}
	if err := json.Unmarshal(raw, into); err != nil {
		return fmt.Errorf("decode part of the commit: %w", err)
	}
	return nil
}
