package runner

import (
	"context"

	"compactor/internal/catalog/ownership"
	"compactor/internal/gc"
	"compactor/internal/tablename"
)

// recordImporters records in each chosen table which importers of its files the run has come across while it searched
// the whole catalog for the sake of another table. A later run on named tables searches only part of a large catalog.
// It sends requests only for the tables that have importers.
func (r *Runner) recordImporters(ctx context.Context, s Selection) {
	if r.DryRun || !s.All {
		return
	}

	owner := ownership.NewChecker(ownership.Options{Catalog: r.Catalog, Index: r.Index}, nil)
	for _, ident := range s.Chosen {
		found := r.Index.KnownImporters(ident)
		if len(found) == 0 {
			continue
		}
		ctx := r.TableContext(ctx, ident)
		tbl, err := r.Catalog.LoadTable(ctx, ident)
		if err == nil {
			err = gc.RecordImporters(ctx, owner, tbl, found)
		}
		if err != nil {
			r.Log.Debug().Err(err).Str("table", tablename.String(ident)).Msg("cannot record the importing tables")
		}
	}
}
