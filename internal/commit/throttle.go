package commit

import (
	"context"
	"errors"
	"fmt"

	"compactor/internal/catalog"
	"compactor/internal/outcome"
)

// awaitThrottling backs off after the catalog has throttled the commit request req, and then reloads the table. It
// returns nil if the request turns out to be applied, in which case t.applied is set, or if another attempt may follow.
//
// A gateway may throttle a request that it has already forwarded, or deliver the request late. The outcome therefore
// stays unknown, and a retry follows only after a reload shows that the request was not applied. The request and its
// retry assert the same head, so they cannot both apply. The status for an expired token, 419, is handled alike.
func (t *transaction) awaitThrottling(ctx context.Context, req Request, response *catalog.CommitError) error {
	r, c := t.round, t.committer
	for {
		if response.Throttled() {
			c.Log.Warn().Err(response).Msg("commit was throttled")
		}
		allowed := r.awaitRetry(ctx, response)

		switch err := t.reloadAfterThrottling(ctx); {
		case t.applied != nil:
			return nil
		case err != nil && !errors.Is(err, outcome.ErrSkipped) && allowed && ctx.Err() == nil:
			continue // Reads may be throttled too.
		case err != nil:
			return t.resolveThrottled(ctx, req, response)
		case !allowed:
			return fmt.Errorf("commit %s: the catalog is throttling commits; run again later, or raise "+
				"claim.commit_retry_timeout; %s: %w", c.Name(), req.change.KeptFiles(), response)
		case ctx.Err() != nil:
			return fmt.Errorf("commit %s: interrupted while the catalog was throttling; %s: %w", c.Name(), req.change.KeptFiles(), context.Cause(ctx))
		}
		return nil
	}
}

// reloadAfterThrottling reloads the table once, to find out whether a throttled request was applied. If so, it sets
// t.applied. Otherwise it sets t.base to the reloaded table, on which the next attempt commits. It ignores the
// cancellation of ctx, because the outcome matters even to a step that is stopping.
func (t *transaction) reloadAfterThrottling(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), t.committer.cfg.ResolveTimeout)
	defer cancel()

	current, err := t.committer.Reload(ctx)
	if err != nil {
		return err
	}
	before := t.base
	if err := t.advance(ctx, current); err != nil || t.applied != nil {
		return err
	}
	if t.round.holdsClaim() {
		t.recordConcurrentCommits(before, current)
	}
	return nil
}

// resolveThrottled determines the outcome of a throttled request after the reload that must precede a retry has failed.
// It keeps reloading for up to Config.ResolveTimeout. It returns nil if the request was applied, in which case
// t.applied is set, or if the request can no longer apply, so that another attempt is safe.
func (t *transaction) resolveThrottled(ctx context.Context, req Request, response error) error {
	v, err := t.committer.resolve(ctx, req, response, noConflictReported)
	switch {
	case err == nil:
		t.applied = &v
	case v.notApplied:
		t.inDoubt = nil
		t.base = nil
		return nil
	}
	return err
}
