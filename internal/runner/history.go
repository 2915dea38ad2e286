package runner

import (
	"context"
	"time"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/branchview"
	"compactor/internal/inspect"
	"compactor/internal/outcome"
	"compactor/internal/report"
)

// Histories reads the history of many tables at a time. It leaves out a table that lacks the branch, is unsupported or has been
// dropped, unless tables names it. It returns the most severe error of any table, and no result if it could not try them all.
func (r *Runner) Histories(ctx context.Context, tables Tables, since time.Time) (_ *inspect.Histories, worst error) {
	selection, err := r.Select(ctx, tables)
	if err != nil {
		return nil, err
	}
	histories := r.ReadTables(ctx, selection, func(ctx context.Context, ident table.Identifier, a Allowance) (inspect.History, error) {
		return r.History(ctx, ident, since, a.Memory)
	})
	if ctx.Err() != nil {
		return nil, context.Cause(ctx)
	}

	all := &inspect.Histories{Since: since, Tables: []inspect.History{}}
	for _, h := range histories {
		switch {
		case h.Err == nil:
			all.Tables = append(all.Tables, h.Value)
		case h.Omission == nil:
			all.Failed = append(all.Failed, inspect.Failure{Table: h.Name, Error: report.TableError(h.Name, h.Err), Cause: report.CauseOf(h.Err)})
			worst = outcome.MostSevere(worst, h.Err)
		}
	}
	return all, worst
}

// History loads a table within memory bytes, and returns the history of its policy's branch.
func (r *Runner) History(ctx context.Context, ident table.Identifier, since time.Time, memory int64) (inspect.History, error) {
	tgt, err := r.LoadWithin(ctx, ident, memory)
	if err == nil {
		tgt, err = tgt.OnBranch(tgt.Policy.Branch)
	}
	if err != nil {
		return inspect.History{}, err
	}

	h, err := inspect.NewHistory(ctx, tgt.Table, since)
	if ctx.Err() != nil {
		return h, context.Cause(ctx)
	}
	if err != nil {
		r.Log.Warn().Err(err).Str("table", tgt.Name).Msg("some sizes or removals are unknown")
	}
	h.Table = tgt.Name
	h.Branch = branchview.Label(tgt.Table)
	return h, nil
}
