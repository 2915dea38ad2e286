package maintenance

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/engine"
	"compactor/internal/engine/datafile"
	"compactor/internal/iceberg/manifest"
	"compactor/internal/iceberg/snapshot"
	"compactor/internal/outcome"
	"compactor/internal/planner"
	"compactor/internal/planner/tableplan"
	"compactor/internal/result"
	"compactor/internal/tableio"
)

// summaryConversion marks the snapshot of a conversion, which changes no rows despite its operation.
const summaryConversion = "compactor.delete-conversion"

// preservesRows reports whether a snapshot has the same rows as its parent.
func preservesRows(s *table.Summary) bool {
	return s.Operation == table.OpReplace || s.Properties[summaryConversion] != ""
}

// conversionState is the progress of a step in converting equality deletes, over all of its batches.
type conversionState struct {
	covered snapshot.Coverage
	skipped []planner.Skip  // files whose footers rule out a conversion
	planned map[string]bool // paths of the equality deletes that a dry run would convert
}

// plannedConversion returns the conversion that will remain after the plan's groups are rewritten.
func (c *compaction) plannedConversion(tbl *table.Table) planner.Conversion {
	if !c.opts.RewriteDeletes {
		return planner.Conversion{}
	}
	return planner.NewConversion(tbl, c.plan, &c.conversion.covered, c.plan.Groups)
}

// previewConversion adds the conversion of the current batch to the report of a dry run.
func (c *compaction) previewConversion(ctx context.Context, tbl *table.Table, rep *result.Plan) error {
	planned := c.plannedConversion(tbl)
	if len(planned.Files) == 0 {
		return nil
	}

	if !c.opts.ManifestsOnly {
		inspection, err := datafile.Inspect(ctx, datafile.NewSource(tbl), planned.Files, nil)
		if err != nil {
			return fmt.Errorf("plan the conversion of equality deletes of %s: %w", tableName(tbl), err)
		}
		c.rep.Skipped = append(c.rep.Skipped, inspection.SkipReasons()...)
		c.conversion.covered.Advance(tbl)
		c.conversion.covered.Exclude(slices.DeleteFunc(planned.Files, func(f snapshot.File) bool { return inspection.Footers[f.Data.FilePath()] != nil }))
		planned = c.plannedConversion(tbl)
	}

	if c.conversion.planned == nil {
		c.conversion.planned = make(map[string]bool)
	}
	for _, d := range planned.Deletes { // Batches can share a delete.
		c.conversion.planned[d.Path()] = true
	}
	rep.EqualityFiles = len(c.conversion.planned)
	rep.EstimatedRounds += min(1, len(planned.Deletes))
	return nil
}

// runConversionRounds converts the equality deletes of the current batch; see ADR 24.
func (c *compaction) runConversionRounds(ctx context.Context) error {
	more := c.opts.RewriteDeletes && c.plan.Live.EqualityFiles > 0
	for discarded := 0; more && (c.opts.MaxRounds == 0 || c.rounds < c.opts.MaxRounds); {
		tbl, err := c.reload(ctx)
		if err != nil {
			return err
		}
		base, err := tableplan.Replan(ctx, tbl, c.plan)
		if err != nil {
			return fmt.Errorf("plan %s: %w", tableName(tbl), err)
		}
		if base.Snapshot == nil || base.Live.EqualityFiles == 0 {
			return nil
		}

		c.conversion.covered.Advance(tbl)
		files := planner.NextConversion(tbl, base, &c.conversion.covered)
		if more = len(files) > 0; !more {
			// A rewrite may have replaced the last data files that earlier batches did not cover.
			if deletes, err := c.conversion.covered.CoveredDeletes(tbl, base.Snapshot, nil); len(deletes) == 0 {
				return err
			}
		}

		w := &conversionCommit{compaction: c, round: c.rounds + 1, base: tbl, head: base, written: tableio.New(), writtenAt: wallClockNow()}
		switch err := c.startRound(ctx, w.round, func() error { return w.run(ctx, files) }); {
		case err == nil:
		case !errors.Is(err, engine.ErrChanged):
			return err
		case discarded == maxDiscardedRounds:
			return fmt.Errorf("%w; run compact again to convert the remaining equality deletes: %w", err, outcome.ErrPartial)
		default:
			c.Log.Warn().Err(err).Str("table", tableName(tbl)).Msg("converting equality deletes again")
			discarded, more = discarded+1, true
		}
	}
	return nil
}

// conversionCommit is one round of a conversion. It implements rebaser.
type conversionCommit struct {
	compaction *compaction
	round      int
	base       *table.Table // the version that is converted
	conversion *engine.Conversion

	written    *tableio.Files // files written before the claim was acquired
	writtenAt  time.Time
	handedOver bool // runRound owns those files, because only it knows whether they are safe to delete

	head      *planner.Plan // of the snapshot that changes apply to
	changes   manifest.FileChanges
	manifests manifest.Replacement
}

// run converts files without the claim, and acquires it only if there is something to commit.
func (w *conversionCommit) run(ctx context.Context, files []snapshot.File) (err error) {
	c := w.compaction
	defer func() {
		if !w.handedOver {
			c.deleteUncommitted(ctx, w.base, w.written.Created())
		}
	}()

	if w.conversion, err = c.Rewriter.ConvertDeletes(ctx, w.base, w.written, files); err != nil {
		return fmt.Errorf("convert equality deletes of %s: %w", tableName(w.base), err)
	}
	c.conversion.covered.Exclude(w.conversion.Unread)
	c.conversion.skipped = append(c.conversion.skipped, w.conversion.Skipped...)
	for _, err := range w.conversion.Failed {
		c.rep.Failed = append(c.rep.Failed, planner.Skip{Subject: "conversion of equality deletes", Reason: err.Error()})
		c.failure = cmp.Or(c.failure, err)
	}

	// Catching up with other writers now leaves little to do under the claim.
	tbl, err := c.reload(ctx)
	if err != nil {
		return err
	}
	c.files = w.written
	if err = w.rebase(ctx, tbl); err == nil {
		c.rounds++
		err = c.runRound(ctx, w.round, w.prepare)
	}
	if errors.Is(err, errNothingConverted) {
		c.conversion.covered.Add(w.head.SnapshotID, w.conversion.Covered)
		return nil
	}
	return err
}

// errNothingConverted ends a round whose data files need no new deletes and free no equality deletes.
var errNothingConverted = errors.New("no delete files to change")

func (w *conversionCommit) prepare(_ context.Context, _ *table.Table, rep *result.Round) (*preparedCommit, error) {
	if w.handedOver {
		return nil, engine.ErrChanged // The failed commit has already cleaned up the files.
	}
	w.compaction.files.Adopt(w.written)
	w.handedOver = true

	return &preparedCommit{
		change:    snapshotChange{round: strconv.Itoa(w.round)},
		stage:     w.stage,
		onCommit:  func(res commitResult) { w.recordCommit(rep, res.snapshotID) },
		rebaser:   w,
		writtenAt: w.writtenAt,
	}, nil
}

// verify rebases, because the table may have changed before the claim was acquired.
func (w *conversionCommit) verify(ctx context.Context, tbl *table.Table) error {
	return w.rebase(ctx, tbl)
}

func (w *conversionCommit) rebase(ctx context.Context, tbl *table.Table) (err error) {
	if w.head, err = tableplan.Refresh(ctx, tbl, w.head); err != nil {
		return fmt.Errorf("plan %s on its new head: %w", tableName(tbl), err)
	}
	if w.changes, err = w.conversion.Rebase(ctx, tbl, w.compaction.files, w.head, &w.compaction.conversion.covered); err != nil {
		return fmt.Errorf("rebase converted deletes of %s: %w", tableName(tbl), err)
	}

	// The result may rely on deletes in this snapshot, so a rollback to an earlier one must be noticed.
	w.compaction.conversion.covered.Advance(tbl)
	if len(w.changes.Add)+len(w.changes.Remove) == 0 {
		return errNothingConverted
	}
	return nil
}

func (w *conversionCommit) stage(ctx context.Context, tbl *table.Table) (table.TableCommit, error) {
	summary := w.compaction.snapshotSummary(strconv.Itoa(w.round))
	summary[summaryConversion] = "true"
	return w.manifests.Stage(ctx, tbl, w.compaction.files.InBackground(ctx), w.changes, summary)
}

func (w *conversionCommit) unusedFiles(superseded []string) []string {
	return withoutCommitted(slices.Concat(w.written.Created(), superseded), w.changes, &w.manifests)
}

func (w *conversionCommit) recordCommit(rep *result.Round, snapshotID int64) {
	c, removed := w.compaction, w.changes.Remove
	c.conversion.covered.Add(snapshotID, w.conversion.Covered)

	rep.SnapshotID = &snapshotID
	for _, df := range removed {
		if df.ContentType() == iceberg.EntryContentEqDeletes {
			c.rep.DeletesConverted++
		}
	}
	c.rep.DeletesRemoved += len(removed)
	c.rep.DeletesAdded += len(w.changes.Add)
	countEqualityDeletes(&c.rep, w.head.Live, removed)
	c.rep.ManifestsRepaired += len(w.head.Malformed)

	c.Log.Info().Str("table", identString(c.ident)).Int("round", w.round).Int64("snapshot_id", snapshotID).
		Int("files_in", len(removed)).Int("files_out", len(w.changes.Add)).Msg("equality deletes converted")
}
