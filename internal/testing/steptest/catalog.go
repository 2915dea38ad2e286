package steptest

import (
	"context"
	"errors"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/catalog"
)

// Catalog counts commit attempts and lets a test intercept loads and commits.
type Catalog struct {
	*catalog.Catalog

	BeforeCommit     func()
	BeforeLoad       func()
	AfterLoad        func(*table.Table) *table.Table // replaces the result of a successful load
	AfterCommit      func()
	ReplaceCommitErr func(error) error // replaces the result of a commit that was sent
	NextCommitErr    error             // returned once, instead of sending the next commit
	Commits          int
	FailingLoads     int // number of upcoming loads that fail
}

// LoadTable loads a table, subject to the hooks.
func (c *Catalog) LoadTable(ctx context.Context, ident table.Identifier) (*table.Table, error) {
	if c.BeforeLoad != nil {
		c.BeforeLoad()
	}
	if c.FailingLoads > 0 {
		c.FailingLoads--
		return nil, errors.New("catalog unavailable")
	}

	tbl, err := c.Catalog.LoadTable(ctx, ident)
	if err == nil && c.AfterLoad != nil {
		tbl = c.AfterLoad(tbl)
	}
	return tbl, err
}

// CommitTable counts a commit and sends it, subject to the hooks.
func (c *Catalog) CommitTable(ctx context.Context, ident table.Identifier, reqs []table.Requirement,
	updates []table.Update,
) (table.Metadata, string, error) {
	c.Commits++
	if c.BeforeCommit != nil {
		c.BeforeCommit()
	}
	if err := c.NextCommitErr; err != nil {
		c.NextCommitErr = nil
		return nil, "", err
	}

	meta, loc, err := c.Catalog.CommitTable(ctx, ident, reqs, updates)
	if c.AfterCommit != nil {
		c.AfterCommit()
	}
	if c.ReplaceCommitErr != nil {
		err = c.ReplaceCommitErr(err)
	}
	return meta, loc, err
}

// AfterRoundLoads calls change once, just after a round has loaded the table under the claim.
func (f *Fixture) AfterRoundLoads(change func()) {
	f.Catalog.AfterLoad = func(tbl *table.Table) *table.Table {
		if f.Claim.IsHeld() {
			f.Catalog.AfterLoad = nil
			change()
		}
		return tbl
	}
}
