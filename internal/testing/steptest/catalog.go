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
func (h *Catalog) LoadTable(ctx context.Context, ident table.Identifier) (*table.Table, error) {
	if h.BeforeLoad != nil {
		h.BeforeLoad()
	}
	if h.FailingLoads > 0 {
		h.FailingLoads--
		return nil, errors.New("catalog unavailable")
	}

	tbl, err := h.Catalog.LoadTable(ctx, ident)
	if err == nil && h.AfterLoad != nil {
		tbl = h.AfterLoad(tbl)
	}
	return tbl, err
}

// CommitTable counts a commit and sends it, subject to the hooks.
func (h *Catalog) CommitTable(ctx context.Context, ident table.Identifier, reqs []table.Requirement,
	updates []table.Update,
) (table.Metadata, string, error) {
	h.Commits++
	if h.BeforeCommit != nil {
		h.BeforeCommit()
	}
	if err := h.NextCommitErr; err != nil {
		h.NextCommitErr = nil
		return nil, "", err
	}

	meta, loc, err := h.Catalog.CommitTable(ctx, ident, reqs, updates)
	if h.AfterCommit != nil {
		h.AfterCommit()
	}
	if h.ReplaceCommitErr != nil {
		err = h.ReplaceCommitErr(err)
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
