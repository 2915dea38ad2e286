package commit

import (
	"context"
	"fmt"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/outcome"
	"compactor/internal/tablename"
)

// CheckCommittable returns ErrSkipped if the catalog cannot commit to tbl, so that no work is wasted.
// A catalog without atomic commits is a failure instead.
func (c *Committer) CheckCommittable(ctx context.Context, tbl *table.Table) error {
	if err := c.cfg.Catalog.CanCommit(tbl); err != nil {
		return fmt.Errorf("no commit to %s can succeed: %w: %w", tablename.Of(tbl), err, outcome.ErrSkipped)
	}
	if err := c.cfg.Catalog.CheckAtomicCommits(ctx, tbl.Identifier()); err != nil {
		return fmt.Errorf("check catalog of %s: %w", tablename.Of(tbl), err)
	}
	return nil
}

// CheckWritable returns ErrSkipped if the catalog cannot commit to tbl, if new files would be written
// with the wrong field IDs, if the table is not this catalog entry's to change, or under Config.AwaitsPublishing.
func (c *Committer) CheckWritable(ctx context.Context, tbl *table.Table) error {
	if err := c.CheckCommittable(ctx, tbl); err != nil {
		return err
	}
	if err := c.checkPublished(tbl); err != nil {
		return err
	}
	if !c.cfg.Catalog.IsMetastore() {
		if err := checkServedSchema(ctx, tbl); err != nil {
			return err
		}
	}
	return c.Ownership.CheckCommit(ctx, tbl)
}
