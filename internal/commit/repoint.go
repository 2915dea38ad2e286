package commit

import (
	"context"
	"errors"
	"fmt"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/catalog"
	"compactor/internal/catalog/ownership"
	"compactor/internal/check"
	"compactor/internal/outcome"
)

// Repointer is a catalog whose entries can be pointed at an existing metadata file. See [catalog.Catalog.Repoint].
type Repointer interface {
	check.Entries

	CheckRepoint(ctx context.Context, ident table.Identifier, from string) error
	Repoint(ctx context.Context, from string, target *table.Table) error
}

// CheckRepointable returns an error if the table's catalog entry must not be pointed at target, the table as loaded
// from another metadata file. Like CheckWritable, it checks that the catalog can commit, and that no other catalog
// entry or system controls target. In particular, it rejects a version that has successors in storage, because the next
// commit would fork the history.
func (c *Committer) CheckRepointable(ctx context.Context, target *table.Table) error {
	if err := c.CheckCommittable(ctx, target); err != nil {
		return err
	}
	return ownership.NewChecker(c.cfg.Ownership, func(context.Context) (*table.Table, error) { return target, nil }).CheckCommit(ctx, target)
}

// LoadBeforeRepoint loads the version that the catalog currently points to, so that the caller can compare it with the
// target of Repoint. ReloadMain would reject that version as outdated if it is older than the target, because the
// target is the table that was passed to Begin. LoadBeforeRepoint accepts it.
func (c *Committer) LoadBeforeRepoint(ctx context.Context) (*table.Table, error) {
	c.newest = version{}
	return c.ReloadMain(ctx)
}

// Repoint points the table's catalog entry at the metadata file of target, if the entry still points to the location
// from. It acquires the claim, and sends one request, which is a compare-and-swap except in a REST catalog. It writes
// and deletes no file. After a crash, the entry has either the old or the new location.
//
// The error may wrap ErrClaimHeld, ErrClaimLost, ErrConflict or ErrAmbiguous.
func (c *Committer) Repoint(ctx context.Context, cat Repointer, from string, target *table.Table) error {
	r := c.newRound()
	r.stepCtx = ctx
	ctx, r.cancelWork = context.WithCancelCause(ctx)
	defer r.end()

	if err := r.acquire(true); err != nil {
		return err
	}
	deadline, err := r.hold.verify(ctx)
	if err != nil {
		return fmt.Errorf("verify claim before commit: %w", err)
	}
	return r.hold.pin(func() error {
		// Abandoning the response would leave the outcome unknown.
		sendCtx, cancel := context.WithDeadline(context.WithoutCancel(ctx), deadline)
		defer cancel()

		r.Result.Attempts++
		err := cat.Repoint(sendCtx, from, target)
		if err != nil {
			err = c.resolveRepoint(ctx, cat, target, err)
		}
		r.Result.Committed = err == nil
		return err
	})
}

// resolveRepoint determines the outcome of a repoint request that failed with cause, by reading the catalog entry. It
// returns nil if the request took effect anyway, and cause if the catalog definitely rejected the request. Otherwise
// the error wraps ErrConflict, or ErrAmbiguous if the outcome is unknown.
func (c *Committer) resolveRepoint(ctx context.Context, cat Repointer, target *table.Table, cause error) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), c.cfg.ResolveTimeout)
	defer cancel()

	switch location, err := cat.MetadataLocation(ctx, target.Identifier()); {
	case err == nil && location == target.MetadataLocation():
		return nil
	case catalog.Classify(cause) == catalog.Rejected:
		return cause
	case err == nil && catalog.Classify(cause) == catalog.Conflict:
		return fmt.Errorf("%w; run compactor check again: %w", cause, outcome.ErrConflict)
	default:
		return fmt.Errorf("repoint %s: %w: %w", c.Name(), outcome.ErrAmbiguous, errors.Join(cause, err))
	}
}
