package commit

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"time"

	icebergcatalog "github.com/apache/iceberg-go/catalog"

	"compactor/internal/backoff"
	"compactor/internal/catalog"
	"compactor/internal/iceberg/branchview"
	"compactor/internal/iceberg/history"
	"compactor/internal/outcome"
	"compactor/internal/tablename"
)

// Bounds of the exponential backoff between reloads.
const (
	minReloadBackoff = 100 * time.Millisecond
	maxReloadBackoff = 4 * time.Second
)

// resolveRejection determines the outcome of a request that the catalog has rejected. That is final if the request was
// never sent. Otherwise it reloads the table, because an error status can follow the swap. For example, Iceberg's
// reference server loads the table again for its response, and returns 404 if the table has just been renamed.
//
// If the reload does not show the commit, the rejection stands, but the round may have to keep its files; see
// transaction.rejected.
//
// Some catalogs return 400 Bad Request or catalog.ErrInvalidUpdates for an outdated sequence number or format version.
// If the table has changed or cannot be loaded, Committer.resolve then determines the outcome, as after a conflict.
func (t *transaction) resolveRejection(ctx context.Context, req Request, rejection error) (verdict, error) {
	c := t.committer
	response, _ := errors.AsType[*catalog.CommitError](rejection) // Only that type is classified as rejected.
	mayBeConflict := response.Status == http.StatusBadRequest || errors.Is(rejection, catalog.ErrInvalidUpdates)
	if !response.Sent && !mayBeConflict {
		return verdict{notApplied: true}, rejection
	}

	current, err := c.load(ctx)
	isUnchanged := err == nil && current.MetadataLocation() == req.base.MetadataLocation()
	if (mayBeConflict && !isUnchanged) || errors.Is(err, catalog.ErrTableReplaced) {
		return c.resolve(ctx, req, rejection, conflictReported)
	}
	if err == nil && !isUnchanged {
		if applied, id, err := req.change.IsApplied(ctx, req, current); applied && err == nil {
			return verdict{snapshotID: id}, nil
		}
	}

	// An unchanged version may be stale. It suffices only to confirm the error of a database, which has no status.
	if !response.Sent || (response.Status == 0 && isUnchanged) {
		return verdict{notApplied: true}, rejection
	}
	t.rejected = &req
	if err != nil {
		rejection = fmt.Errorf("%w; the table does not load, so the commit may still have been applied; %s", rejection, req.change.KeptFiles())
	}
	return verdict{notApplied: true}, rejection
}

// These are the values of resolve's argument conflict.
const (
	conflictReported   = true
	noConflictReported = false
)

// resolve finds out whether a commit request was applied, after the inconclusive response cause. It reloads the table
// until the change appears, the branch moves so that the request can no longer apply, or ResolveTimeout passes. It
// returns a nil error only if the request was applied. It ignores the cancellation of ctx, because no file may be
// deleted until the outcome is known.
//
// conflict is true if the catalog reported a conflict. That alone is inconclusive: a proxy that resends an accepted
// request also receives a conflict.
//
// For example, a request to add snapshot 11 on top of snapshot 10 times out. resolve reloads the table at once, and
// then after pauses of 0.1s, 0.2s, 0.4s and so on, up to 4s:
//
//   - If the table has snapshot 11, the request was applied, even if other commits have followed.
//   - If the branch is at another writer's snapshot 12, and there is no 11, the request can never apply, because it
//     asserts 10. The error wraps ErrConflict, and the caller rebases on 12.
//   - If the branch is still at 10 after the default timeout of 20s, the request may yet arrive. The error wraps
//     ErrAmbiguous, and the round keeps its files.
//
// After a reported conflict, a table that stays unchanged ends the search sooner: at the fifth load, after 1.5s, with
// ErrConflict. The round keeps its files in that case too.
func (c *Committer) resolve(ctx context.Context, req Request, cause error, conflict bool) (verdict, error) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), c.cfg.ResolveTimeout)
	defer cancel()

	name := tablename.Of(req.base)
	parent := history.HeadString(req.base)
	keptFiles := req.change.KeptFiles()
	branch := branchview.Name(req.base)
	conflictErr := outcome.WithClass(outcome.ErrConflict, nil, cause)
	msg := "commit response is inconclusive, reloading the table"
	if conflict {
		msg = "the catalog reported a conflict, reloading the table"
	}
	c.Log.Warn().Err(cause).Msg(msg)

	for delay := minReloadBackoff; ; delay = min(2*delay, maxReloadBackoff) {
		var applied bool
		var id int64
		current, err := c.load(ctx)
		if err == nil {
			applied, id, err = req.change.IsApplied(ctx, req, current)
		}

		// A case that does not return leaves the outcome open until the next reload.
		switch {
		case conflict && errors.Is(err, icebergcatalog.ErrNoSuchTable):
			return verdict{}, fmt.Errorf("commit %s: rejected by the catalog, and the table no longer exists; %s: %w", name, keptFiles, cause)

		case errors.Is(err, catalog.ErrTableReplaced):
			// The original table may have been renamed after the commit, and cannot be found by name.
			return verdict{}, fmt.Errorf("commit %s: %w; %s: %w; %s", name, outcome.ErrAmbiguous, keptFiles, cause, outcome.Message(err))

		case err != nil:
		// The table could not be read, so the outcome is still unknown.

		case applied:
			return verdict{snapshotID: id}, nil

		case branchview.Check(current) != nil:
			// A dropped branch does not rule out the request, which would apply to a new branch or tag
			// with the same name and snapshot.
			if conflict {
				return verdict{}, fmt.Errorf("commit %s: rejected by the catalog; %s: %w", name, keptFiles, branchview.Check(current))
			}

		case history.HeadString(current) != parent:
			// A later version lacks the change, and the request asserts the old head, so it can never apply.
			return verdict{notApplied: true, current: current}, fmt.Errorf("commit %s on snapshot %s: %s moved to %s: %w",
				name, parent, branch, history.Describe(current.CurrentSnapshot()), conflictErr)

		case req.overtakenFollower(current) != "":
			return verdict{notApplied: true, current: current}, fmt.Errorf("commit %s on snapshot %s: branch %q, which moves with main, was changed: %w",
				name, parent, req.overtakenFollower(current), conflictErr)

		case conflict && current.MetadataLocation() != req.base.MetadataLocation():
			// A property or another branch changed, and the catalog checks more than the requirements.
			// The request could still apply, but not in addition to a retry with the same parent.
			return verdict{current: current}, fmt.Errorf("commit %s on snapshot %s: the table was modified concurrently, but %s did not move; %s: %w",
				name, parent, branch, keptFiles, conflictErr)

		case conflict && delay > time.Second:
			// The table is unchanged after several reloads, so the conflict has some other source.
			// Waiting for the full timeout would not explain it.
			return verdict{isUnexplainedConflict: true}, fmt.Errorf("commit %s: the catalog reported a conflict, but %s is still %s; %s: %w",
				name, branch, parent, keptFiles, conflictErr)
		}

		if backoff.Wait(ctx, delay) != nil {
			return verdict{}, fmt.Errorf("commit %s: %w; %s: %w", name, outcome.ErrAmbiguous, keptFiles, outcome.WithClass(cause, nil, err))
		}
	}
}
