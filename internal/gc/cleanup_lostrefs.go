package gc

import (
	"context"
	"crypto/rand"
	"fmt"
	"slices"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/catalog"
	"compactor/internal/outcome"
	"compactor/internal/store"
	"compactor/internal/store/tableio"
	"compactor/internal/tablename"
)

// CheckLostRefs checks whether an expiration has dropped a branch or tag that someone created concurrently on an
// expiring snapshot. No commit requirement can prevent this race, and the catalog silently drops such a ref. base is
// the version on which the expiration was planned, and after is the table as loaded after the commit.
//
// The error wraps ErrConflict if a ref was lost. The commit's deletes are then abandoned, and Close stores the ref in
// _compactor/cleanup.json, so that later runs keep its files too. Any other error means that a loss cannot be ruled
// out. After any error, no file of the expired snapshots may be deleted.
func (c *Cleanup) CheckLostRefs(ctx context.Context, base, after *table.Table) error {
	lost, err := refsLostBetween(ctx, base, after)
	if err != nil || len(lost) == 0 {
		return err
	}

	c.Abandon()
	c.keepFilesOf(after, lost)
	c.note(lost[0].advice(ctx, after))
	return fmt.Errorf("expire %s: %s %s was set to snapshot %d while that snapshot was being expired, and is lost; no file was deleted: %w",
		tablename.Of(base), lost[0].Type, lost[0].Name, lost[0].SnapshotID, outcome.ErrConflict)
}

// keepFilesOf makes every sweep keep the files of the lost refs. A lost snapshot shares files with the snapshots that
// expire before and after it, so abandoning the deletes of one commit is not enough.
func (c *Cleanup) keepFilesOf(tbl *table.Table, lost []namedRef) {
	for _, ref := range lost {
		// Format version 1 allows a snapshot without a manifest list. Nothing could tell when its files may go.
		if ref.ManifestList != "" {
			c.lost = append(c.lost, &pendingDelete{ID: rand.Text(), TableUUID: catalog.IdentityOf(tbl).UUID(), LostRef: &ref})
		}
	}
}

// releaseLostRefs forgets the lost refs that no longer await recovery, and adds a note for each of the others. current
// must have been loaded after the record was read, because an older version may still have a lost snapshot.
func (c *Cleanup) releaseLostRefs(ctx context.Context, current *table.Table) error {
	files, err := tableio.Open(ctx, current)
	if err != nil {
		return err
	}

	var remaining []*pendingDelete
	for _, r := range c.lost {
		switch isKept, err := r.LostRef.awaitsRecovery(current, files); {
		case err != nil:
			return err
		case isKept:
			remaining = append(remaining, r)
			c.note(r.LostRef.advice(ctx, current))
		default:
			c.obsolete = append(c.obsolete, r)
		}
	}
	c.lost = remaining
	return nil
}

// lostRefs returns the lost refs that await recovery, including those that the record does not have yet.
func (c *Cleanup) lostRefs() (refs []namedRef) {
	for _, r := range c.lost {
		refs = append(refs, *r.LostRef)
	}
	return refs
}

// readLostRefs returns the lost refs in tbl's _compactor/cleanup.json that await recovery, except for those named in
// accepted.
func readLostRefs(ctx context.Context, tbl *table.Table, files *store.FS, accepted []string) (refs []namedRef, _ error) {
	_, pending, err := readPendingDeletes(ctx, tbl)
	if err != nil {
		return nil, fmt.Errorf("look up lost branches and tags: %w", err)
	}
	for _, r := range pending {
		if r.LostRef == nil || r.TableUUID != catalog.IdentityOf(tbl).UUID() || slices.Contains(accepted, r.LostRef.Name) {
			continue
		}
		isKept, err := r.LostRef.awaitsRecovery(tbl, files)
		if err != nil {
			return nil, err
		}
		if isKept {
			refs = append(refs, *r.LostRef)
		}
	}
	return refs, nil
}
