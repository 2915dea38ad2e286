package maintenance

import (
	"cmp"
	"context"
	"time"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/result"
	"compactor/internal/runner"
	"compactor/internal/step/ttl"
	"compactor/internal/step/undrop"
)

// UndoTTLOptions configures [Maintainer.UndoTTL]. The zero value undoes the last run that dropped partitions.
type UndoTTLOptions struct {
	// Since, if not zero, selects all drops that were committed at or after this time.
	Since time.Time
	// AllowLaterChanges restores the rows although commits since the drop have deleted or updated rows, or have added rows to
	// the dropped partitions. Of those deletes, only equality deletes apply to the restored rows, and added rows may be
	// duplicates of them.
	AllowLaterChanges bool
}

func (o UndoTTLOptions) build() (runner.Operation, error) { return undoTTLOp(o), nil }

// UndoTTLResult describes the rows that were restored, or that a dry run would restore.
type UndoTTLResult struct {
	Result

	Drops      []int64 // the snapshots whose rows were restored, oldest first
	Partitions int
	Files      int   // the dropped data files that were rewritten
	Rows       int64 // a dry run also counts deleted rows
	FilesDue   int   // dropped files that were left out, because the table's policy would drop them again
	// LaterDeletes and LaterAdditions are the snapshots that require [UndoTTLOptions.AllowLaterChanges]: those that have deleted
	// or updated rows, and those that may have added rows to the dropped partitions.
	LaterDeletes, LaterAdditions []int64
}

func newUndoTTLResult(s result.Step) UndoTTLResult {
	u := cmp.Or(s.UndoTTL, &result.UndoTTL{})
	return UndoTTLResult{
		Result: newResult(s), Drops: u.Drops, Partitions: u.Partitions, Files: u.Files, Rows: u.Rows, FilesDue: u.FilesDue,
		LaterDeletes: u.LaterDeletes, LaterAdditions: u.LaterAdditions,
	}
}

// UndoTTL gets back the rows that [Maintainer.TTL] or [Maintainer.Run] has dropped from main, and keeps all later writes. It
// rewrites the dropped files, verifies them, and adds them in "overwrite" snapshots. A second call continues an interrupted
// one, and otherwise changes nothing. It also works on a disabled table. Afterward, repeat every delete since the drop.
//
// The error wraps ErrSkipped if the drop's parent snapshot has expired, if the table's policy would drop all the rows again, or
// if [UndoTTLOptions.AllowLaterChanges] is required. It wraps ErrPartial if only some of the files could be restored.
func (m *Maintainer) UndoTTL(ctx context.Context, ident table.Identifier, o UndoTTLOptions) (UndoTTLResult, error) {
	rep, err := m.applyOne(ctx, ident, o)
	return newUndoTTLResult(rep), err
}

// undoTTLOp is the runner.Operation that undoes drops of the ttl step.
type undoTTLOp UndoTTLOptions

func (undoTTLOp) Traits() runner.Traits {
	return runner.Traits{Name: result.StepUndo, Recovers: true, Access: runner.RewritesData}
}

func (op undoTTLOp) Run(ctx context.Context, t runner.Target) (result.Step, error) {
	compaction, endProgress := compactOp{}.options(t)
	defer endProgress()
	ctx = t.Runner.Budget.ShareUploads(ctx)

	o := undrop.Options{
		Since:             op.Since,
		AllowLaterChanges: op.AllowLaterChanges,
		Plan:              compaction.Compact.Plan,
		DryRun:            t.DryRun,
		Progress:          func(done, total int) { t.Task.SetFiles("restoring", done, total) },
	}
	o.Plan.SpillBytes = compaction.Compact.Sort.SpillBytes

	// A policy that does not fit the table drops nothing, and must not keep the rows from coming back.
	var notes []string
	if t.Policy.TTL.Enabled {
		isDue, err := ttl.Selector(t.Table.Metadata(), ttlOptions(t))
		if err != nil {
			notes = append(notes, "the table's ttl policy was ignored, because it is invalid: "+err.Error())
		} else {
			o.IsDue = isDue
		}
	}

	cfg := commitConfig(t)
	cfg.MayMoveBranch = t.Policy.TTL.MayMove
	rep, err := undrop.Run(ctx, cfg, compaction.Rewriter, t.Table, runner.Hooked(t.Runner, o))
	rep.Notes = append(rep.Notes, notes...)
	return explained(t, rep, err)
}
