package runner

import (
	"context"
	"fmt"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/history"
	"compactor/internal/planner"
	"compactor/internal/result"
	"compactor/pkg/claim"
)

// FindReadOnlyTables asks PostgreSQL which tables ColdFront has adopted read-only, which means that other systems write
// them without ColdFront's claim. It disables those tables for the rest of the run, unless the configuration's tables
// section enables them.
//
// A run without a claim backend, such as a dry run, must work without PostgreSQL. If the configuration may name a
// ColdFront server, such a run opens a connection of its own, and ignores a failure to connect.
func (r *Runner) FindReadOnlyTables(ctx context.Context) (err error) {
	claimer := r.Claimer
	if hasBackend := claimer != nil && claimer.Mode() != claim.ModeNone; !hasBackend && r.Config.MayUseColdFront() {
		claimer, err = claim.Open(ctx, claim.Config{Mode: claim.ModeColdFront, DSN: r.Config.Claim.Postgres.Reveal(), Holder: "compactor"})
		if err != nil {
			r.Log.Debug().Err(err).Msg("cannot check for tables that ColdFront has adopted read-only")
			return nil
		}
		defer claimer.Close() //nolint:errcheck // It holds no claim.
	}

	if r.readOnly, err = claim.FindReadOnlyTables(ctx, claimer); err != nil {
		return fmt.Errorf("find read-only tables: %w", ClassifyClaimError(err))
	}
	return nil
}

// tableDisabled reports whether a table is excluded from maintenance, by its policy or because ColdFront has adopted it
// read-only. If so, the code tells which. props has the table's properties, or is nil for a check before the table is
// loaded.
func (r *Runner) tableDisabled(ident table.Identifier, props map[string]string) (_ result.Code, disabled bool) {
	name := policyName(ident)
	if r.readOnly.Contains(r.ClaimKey(ident, "")) && !r.Config.EnabledByEntry(name) {
		return result.TableReadOnly, true
	}
	return result.TableDisabled, r.Config.Disabled(name, props)
}

// countNeglectedFiles estimates how many small files the current snapshot of view has collected while the table is
// disabled. It reads no file. The property also serves as a pause, which is easily forgotten. A table that the
// configuration disables is meant to stay so, and has no neglected files.
func (t Target) countNeglectedFiles(view *table.Table) int {
	if _, byConfiguration := t.Runner.tableDisabled(view.Identifier(), nil); byConfiguration {
		return 0
	}

	return int(history.SmallFilesSinceRewrite(view, t.NeglectedFileSize()))
}

// NeglectedFileSize returns the size in bytes below which a file counts as neglected if no compaction merges it. Compaction
// may leave larger files alone, because merging them gains too little.
func (t Target) NeglectedFileSize() int64 {
	target := int64(t.Policy.Compact.TargetFileSize)
	return min(target/4, planner.SmallFileSize(int64(t.Policy.Compact.MinFileSize), target))
}
