package gc

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/outcome"
	"compactor/internal/store"
	"compactor/internal/store/tableio"
	"compactor/internal/trash"
)

// requiresTrash reports whether the operator has explicitly asked for the trash, so that no file may bypass it.
func (o CleanupOptions) requiresTrash() bool { return o.UseTrash != nil && *o.UseTrash }

// skipsTrash reports whether the operator has explicitly turned the trash off.
func (o CleanupOptions) skipsTrash() bool { return o.UseTrash != nil && !*o.UseTrash }

// gracePeriod returns how long the files that the next Sweep removes stay in the trash, or 0 if they are deleted at
// once. It is the longest of this run's period and the periods that earlier runs have recorded for their unfinished
// deletes. If the operator has turned the trash off, it is 0 in any case.
func (c *Cleanup) gracePeriod() time.Duration {
	if c.opts.skipsTrash() {
		return 0
	}
	period := c.opts.GracePeriod
	for _, r := range c.due {
		period = max(period, r.GracePeriod)
	}
	return period
}

// IsStoreFull reports whether the store rejects even an empty file for lack of space. The caller can then make room for
// its commit, by purging the trash or by finishing the deletes of earlier runs. If the options have no grace period and
// no such deletes are queued, IsStoreFull returns false without a request.
//
// If deletes are queued, it also tests for room for the commit, because they are not safe after a commit whose outcome
// is unknown.
func (c *Cleanup) IsStoreFull(ctx context.Context, tbl *table.Table) bool {
	if c.IsPending() {
		return store.IsFull(c.probeTrash(ctx, tbl)) || c.LacksRoomForCommit(ctx, tbl)
	}
	return c.opts.GracePeriod > 0 && store.IsFull(c.probeTrash(ctx, tbl))
}

// commitMargin is how much more space than the current metadata file a commit is assumed to need.
const commitMargin = 64 << 10

// LacksRoomForCommit reports whether the store rejects a file as large as tbl's next metadata file for lack of space.
// It writes such a file, so it is too costly to precede every commit. It returns false if the catalog forbids deletes.
func (c *Cleanup) LacksRoomForCommit(ctx context.Context, tbl *table.Table) bool {
	files, err := tableio.Open(ctx, tbl)
	if err != nil || c.opts.isForbidden(files) {
		return false
	}
	return lacksRoomForCommit(ctx, files, tbl)
}

func lacksRoomForCommit(ctx context.Context, files *store.FS, tbl *table.Table) bool {
	size, err := files.Size(tbl.MetadataLocation())
	return err == nil && trash.New(files, tbl).LacksRoom(ctx, size+commitMargin)
}

// CheckTrash returns ErrSkipped if the operator has required the trash, and the store or the credentials do not allow
// its use. It also does if the store denies all writes. Call it before the commit, so that no snapshots expire whose
// files would have to stay.
func (c *Cleanup) CheckTrash(ctx context.Context, tbl *table.Table) error {
	if c.opts.GracePeriod == 0 {
		return nil
	}
	err := c.probeTrash(ctx, tbl)
	if !c.opts.requiresTrash() && !errors.Is(err, trash.ErrWritesDenied) {
		return nil
	}
	if errors.Is(err, trash.ErrUnavailable) {
		return trashRequiredError(err)
	}
	return err
}

// probeTrash tests whether tbl's trash can be used, and returns the error of trash.Trash.Probe. It tests nothing if the
// catalog forbids deletes.
func (c *Cleanup) probeTrash(ctx context.Context, tbl *table.Table) error {
	files, err := tableio.Open(ctx, tbl)
	if err != nil || c.opts.isForbidden(files) {
		return err
	}
	c.trash = cmp.Or(c.trash, trash.New(files, tbl))
	return c.trash.Probe(ctx, c.opts.DryRun)
}

// trashRequiredError returns the ErrSkipped that explains why files are kept: the operator has required the trash, but
// it cannot be used because of cause.
func trashRequiredError(cause error) error {
	return outcome.Mark(outcome.ErrSkipped,
		fmt.Errorf("%w; the trash is required; to delete files at once, turn off expire.use_trash (--use-trash=false)", cause))
}
