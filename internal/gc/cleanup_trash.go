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

func (o CleanupOptions) requiresTrash() bool { return o.UseTrash != nil && *o.UseTrash }
func (o CleanupOptions) skipsTrash() bool    { return o.UseTrash != nil && !*o.UseTrash }

// gracePeriod returns how long the files of the next sweep stay in the trash. The files of an earlier run keep the period
// that they were promised, unless the operator has opted out of the trash.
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

// IsStoreFull reports whether the store rejects even an empty file for lack of space. Without a trash or an unfinished
// cleanup, nothing could make room, so it then sends no request and returns false.
func (c *Cleanup) IsStoreFull(ctx context.Context, tbl *table.Table) bool {
	return (c.opts.GracePeriod > 0 || c.IsPending()) && store.IsFull(c.probeTrash(ctx, tbl))
}

// CheckTrash returns ErrSkipped if the options require the trash, and none is possible.
func (c *Cleanup) CheckTrash(ctx context.Context, tbl *table.Table) error {
	if !c.opts.requiresTrash() {
		return nil
	}
	err := c.probeTrash(ctx, tbl)
	if errors.Is(err, trash.ErrUnavailable) {
		return trashRequiredError(err)
	}
	return err
}

func (c *Cleanup) probeTrash(ctx context.Context, tbl *table.Table) error {
	files, err := tableio.Open(ctx, tbl)
	if err != nil || c.opts.isForbidden(files) {
		return err
	}
	c.trash = cmp.Or(c.trash, trash.New(files, tbl))
	return c.trash.Probe(ctx, c.opts.DryRun)
}

func trashRequiredError(cause error) error {
	return outcome.Mark(outcome.ErrSkipped,
		fmt.Errorf("%w; the trash is required; to delete files at once, turn off expire.use_trash (--use-trash=false)", cause))
}
