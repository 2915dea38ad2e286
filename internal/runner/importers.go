package runner

import (
	"context"

	"compactor/internal/catalog/ownership"
	"compactor/internal/gc"
	"compactor/internal/tablename"
)

// recordImporters records in each chosen table which other users of its location a run on all tables has come across.
// A later run may miss them, because it searches only part of a large catalog, or because they have moved out. It sends
// requests only for the tables that have such users.
func (r *Runner) recordImporters(ctx context.Context, s Selection) {
	if r.DryRun || !s.All {
		return
	}

	owner := ownership.NewChecker(ownership.Options{Catalog: r.Catalog, Index: r.Index}, nil)
	users := r.Index.KnownUsers()
	for _, ident := range s.Chosen {
		found := users[tablename.String(ident)]
		if _, isDisabled := r.tableDisabled(ident, nil); isDisabled || len(found) == 0 {
			continue
		}
		t, err := r.Load(ctx, ident)
		if err == nil {
			err = gc.RecordImporters(r.TableContext(ctx), owner, t.Table, found)
		}
		if err != nil {
			r.Log.Debug().Err(err).Str("table", tablename.String(ident)).Msg("cannot record the importing tables")
		}
	}
}
