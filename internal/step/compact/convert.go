package compact

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/commit"
	"compactor/internal/engine"
	"compactor/internal/iceberg/history"
	"compactor/internal/iceberg/manifest"
	"compactor/internal/iceberg/snapshot"
	"compactor/internal/outcome"
	"compactor/internal/planner"
	"compactor/internal/planner/tableplan"
	"compactor/internal/result"
	"compactor/internal/tablename"
)

// conversionRounds is the commit.Work that converts equality deletes to position deletes. The claim
// covers only its commits. docs/adr/0024-equality-deletes-are-converted.md explains the rules.
type conversionRounds struct {
	compaction *Compaction

	// Progress over all batches.
	covered   snapshot.Coverage
	skipped   []planner.Skip  // files whose footers rule out a conversion
	previewed map[string]bool // paths of the equality deletes that a dry run would convert

	// The next round of the current batch.
	finished bool
	base     *table.Table
	plan     *planner.Plan
	inputs   []snapshot.File
}

// planned returns the conversion that will remain after the groups of the current batch are rewritten.
func (w *conversionRounds) planned(tbl *table.Table) planner.Conversion {
	c := w.compaction
	return planner.NewConversion(tbl, c.plan, &w.covered, c.plan.Groups)
}

// preview adds the conversion of the current batch to the plan of a dry run.
func (w *conversionRounds) preview(ctx context.Context, tbl *table.Table, rep *result.Plan) error {
	c := w.compaction
	planned := w.planned(tbl)
	if len(planned.Files) == 0 {
		return nil
	}

	if !c.opts.ManifestsOnly {
		unusable, err := engine.FindUnusable(ctx, tbl, planned.Files)
		if err != nil {
			return fmt.Errorf("plan the conversion of equality deletes of %s: %w", c.committer.Name(), err)
		}
		c.Tally.Skip(SkipReasons(c.committer.Name(), unusable)...)
		w.covered.Advance(tbl)
		w.covered.Exclude(slices.DeleteFunc(planned.Files, func(f snapshot.File) bool {
			return !slices.ContainsFunc(unusable, func(s engine.SkippedFile) bool { return s.File.FilePath() == f.Data.FilePath() })
		}))
		planned = w.planned(tbl)
	}

	for _, d := range planned.Deletes { // Batches can share a delete.
		w.previewed[d.Path()] = true
	}
	rep.EqualityFiles = len(w.previewed)
	rep.EstimatedRounds += min(1, len(planned.Deletes))
	return nil
}

// run converts the equality deletes of the current batch.
func (w *conversionRounds) run(ctx context.Context) error {
	c := w.compaction
	w.finished = !c.opts.Plan.ConvertDeletes || c.plan.Live.EqualityFiles == 0
	err := c.committer.Run(ctx, commit.ClaimCommit, w)
	w.base = nil
	w.plan = nil
	w.inputs = nil
	return err
}

// Pending selects the data files of the next round.
func (w *conversionRounds) Pending(ctx context.Context) (_ bool, err error) {
	if w.finished {
		return false, nil
	}

	c := w.compaction
	if w.base, err = c.committer.Reload(ctx); err != nil {
		return false, err
	}
	if w.plan, err = tableplan.Replan(ctx, w.base, c.plan); err != nil {
		return false, fmt.Errorf("plan %s: %w", c.committer.Name(), err)
	}
	if w.plan.Snapshot == nil || w.plan.Live.EqualityFiles == 0 {
		return false, nil
	}

	w.covered.Advance(w.base)
	w.inputs = planner.NextConversion(w.base, w.plan, &w.covered)
	if len(w.inputs) > 0 {
		return true, nil
	}

	// A rewrite may have replaced the last data files that earlier batches did not cover.
	deletes, err := w.covered.CoveredDeletes(w.base, w.plan.Snapshot, nil)
	return len(deletes) > 0, err
}

// Prepare converts the selected files. It returns commit.ErrNothingToCommit if they need no new deletes and free none.
func (w *conversionRounds) Prepare(ctx context.Context, r *commit.Round) (commit.Prepared, error) {
	c := w.compaction
	r.Table = w.base
	conversion, err := c.rewriter.ConvertDeletes(ctx, w.base, r.Files, w.inputs)
	if err != nil {
		return nil, fmt.Errorf("convert equality deletes of %s: %w", c.committer.Name(), err)
	}
	if err := r.CheckNotExpired(ctx, slices.Concat(conversion.Failed, errorsOf(conversion.Skipped))...); err != nil {
		return nil, err
	}
	w.covered.Exclude(conversion.Unread)
	w.skipped = append(w.skipped, SkipReasons(c.committer.Name(), conversion.Skipped)...)
	for _, err := range conversion.Failed {
		c.Tally.fail(planner.Skip{Subject: "conversion of equality deletes", Reason: err.Error()}, err)
	}

	// Catching up with other writers now leaves little to do under the claim.
	tbl, err := c.committer.Reload(ctx)
	if err != nil {
		return nil, err
	}
	converted := &conversionCommit{rounds: w, round: r, conversion: conversion, head: w.plan}
	err = converted.Rebase(ctx, tbl)
	converted.written = r.Files.Created()
	return converted, err
}

// cover records that a round's data files need no equality deletes from the given snapshot on.
func (w *conversionRounds) cover(snapshotID int64, conversion *engine.Conversion) {
	w.covered.Add(snapshotID, conversion.Covered)
	w.finished = len(w.inputs) == 0
}

// conversionCommit is the commit.Prepared of a conversion round.
type conversionCommit struct {
	rounds     *conversionRounds
	round      *commit.Round
	conversion *engine.Conversion
	written    []string // before the claim was acquired

	head      *planner.Plan // of the snapshot that changes apply to
	changes   manifest.FileChanges
	manifests manifest.Replacement
}

func (w *conversionCommit) Rebase(ctx context.Context, tbl *table.Table) (err error) {
	if w.head, err = tableplan.Refresh(ctx, tbl, w.head); err != nil {
		return fmt.Errorf("plan %s on its new head: %w", tablename.Of(tbl), err)
	}
	w.changes, err = w.conversion.Rebase(ctx, tbl, w.round.Files, w.head, &w.rounds.covered)
	if errors.Is(err, engine.ErrChanged) {
		err = outcome.Mark(commit.ErrInvalidated, err)
	}
	if err != nil {
		return fmt.Errorf("rebase converted deletes of %s: %w", tablename.Of(tbl), err)
	}

	// The result may rely on deletes in this snapshot, so a rollback to an earlier one must be noticed.
	w.rounds.covered.Advance(tbl)
	if len(w.changes.Add)+len(w.changes.Remove) == 0 {
		w.rounds.cover(w.head.SnapshotID, w.conversion)
		return commit.ErrNothingToCommit
	}
	return nil
}

func (w *conversionCommit) Stage(ctx context.Context, tbl *table.Table) (table.TableCommit, commit.Change, error) {
	summary := w.round.Summary(tbl)
	summary[history.KeyConversion] = "true"
	staged, err := w.manifests.Stage(ctx, tbl, w.round.Files.InBackground(ctx), w.changes, summary)
	return staged, w.round.NewSnapshot(), err
}

func (w *conversionCommit) Committed(snapshotID int64) {
	c, removed := w.rounds.compaction, w.changes.Remove
	w.rounds.cover(snapshotID, w.conversion)

	w.round.Result.SnapshotID = &snapshotID
	for _, df := range removed {
		if df.ContentType() == iceberg.EntryContentEqDeletes {
			c.committer.Result.DeletesConverted++
		}
	}
	var added []iceberg.DataFile
	for _, a := range w.changes.Add {
		added = append(added, a.File)
	}
	c.Tally.commitDeletes(w.head, removed, added)
	c.committer.Log.Info().Int("round", w.round.Number).Int64("snapshot_id", snapshotID).
		Int("files_in", len(removed)).Int("files_out", len(w.changes.Add)).Msg("equality deletes converted")
}

func (w *conversionCommit) Unused(superseded []string) []string {
	return withoutCommitted(slices.Concat(w.written, superseded), w.changes, &w.manifests)
}
