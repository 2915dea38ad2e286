package maintenance

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/engine"
	"compactor/internal/iceberg/manifest"
	"compactor/internal/outcome"
	"compactor/internal/planner"
	"compactor/internal/planner/tableplan"
	"compactor/internal/result"
)

// rewriteCommit is a set of rewritten groups that are waiting to be committed. It implements rebaser.
type rewriteCommit struct {
	compaction  *compaction
	round       int                 // recorded in the snapshot summary; 0 for published results
	results     []engine.Result     // groups to commit
	afterCommit func(*result.Round) // may be nil

	dropped   []engine.Result      // groups that concurrent commits invalidated
	rowCheck  engine.CheckResult   // from the latest verify or rebase
	manifests manifest.Replacement // reuses manifests across commit attempts
}

// prepare returns the commit of the groups. Its outcome is recorded in rep.
func (w *rewriteCommit) prepare(rep *result.Round) *preparedCommit {
	return &preparedCommit{
		change:   snapshotChange{round: strconv.Itoa(w.round)},
		stage:    w.stage,
		onCommit: func(res commitResult) { w.recordCommit(rep, res.snapshotID) },
		rebaser:  w,
	}
}

func (w *rewriteCommit) verify(ctx context.Context, tbl *table.Table) (err error) {
	c, started := w.compaction, time.Now()
	if w.rowCheck, err = c.Rewriter.Check(ctx, tbl, c.plan, w.results); err != nil {
		return fmt.Errorf("check row counts of %s: %w", tableName(tbl), err)
	}

	c.measureSort(w.results, time.Since(started))
	return nil
}

func (w *rewriteCommit) rebase(ctx context.Context, tbl *table.Table) error {
	c := w.compaction
	head, err := tableplan.Refresh(ctx, tbl, c.plan)
	if err != nil {
		return fmt.Errorf("plan %s on its new head: %w", tableName(tbl), err)
	}
	if w.rowCheck, err = c.Rewriter.Rebase(ctx, tbl, c.files, head, w.rowCheck, w.results); err != nil {
		return fmt.Errorf("rebase rewrite of %s: %w", tableName(tbl), err)
	}
	c.plan = head

	// Rebase sets Err on each result that is no longer valid. Groups share no data files, so the rest
	// can still be committed.
	var valid []engine.Result
	for _, r := range w.results {
		if r.Err == nil {
			valid = append(valid, r)
			continue
		}
		c.Log.Warn().Err(r.Err).Str("table", tableName(tbl)).Str("group", r.Group.ID).Msg("group is left for a later round")
		w.dropped = append(w.dropped, r)
		c.contended = true
	}
	w.results = valid

	if len(valid) == 0 {
		return fmt.Errorf("every group was changed by other writers: %w", outcome.ErrConflict)
	}
	return nil
}

func (w *rewriteCommit) stage(ctx context.Context, tbl *table.Table) (table.TableCommit, error) {
	// Published results were not planned here, and a converter may have started since.
	if err := checkNotStaging(tbl, w.compaction.plan.StreamMaxAge()); err != nil {
		return table.TableCommit{}, err
	}

	summary := w.compaction.snapshotSummary(strconv.Itoa(w.round))
	if c := w.compaction; c.sortMeasured {
		summary[summarySortThroughput] = strconv.FormatInt(int64(c.sortRate), 10)
	}
	return w.manifests.Stage(ctx, tbl, w.compaction.files.InBackground(ctx), engine.Changes(w.results, w.rowCheck), summary)
}

func (w *rewriteCommit) unusedFiles(superseded []string) []string {
	unused := slices.Clone(superseded)
	for _, r := range w.dropped {
		unused = append(unused, filePaths(r.Outputs)...)
	}
	return slices.DeleteFunc(unused, w.reuses)
}

// reuses reports whether the last staged commit references a manifest or delete file that was written
// for an earlier attempt.
func (w *rewriteCommit) reuses(path string) bool {
	return w.manifests.References(path) ||
		slices.ContainsFunc(w.results, func(r engine.Result) bool { return slices.Contains(filePaths(r.Deletes), path) })
}

func (w *rewriteCommit) wasDropped(g planner.Group) bool {
	return slices.ContainsFunc(w.dropped, func(r engine.Result) bool { return r.Group.ID == g.ID })
}

// recordCommit adds the committed groups to the reports of the round and the step.
func (w *rewriteCommit) recordCommit(rep *result.Round, snapshotID int64) {
	c := w.compaction
	rep.Groups, rep.Change, rep.SnapshotID = len(w.results), changeOf(w.results), &snapshotID
	c.recordResults(w.results)
	c.rep.DeletesRemoved += len(w.rowCheck.UnusedDeletes)
	countEqualityDeletes(&c.rep, c.plan.Live, w.rowCheck.UnusedDeletes)
	c.rep.ManifestsRepaired += len(c.plan.Malformed)

	c.Log.Info().Str("table", identString(c.ident)).Int("round", w.round).Int64("snapshot_id", snapshotID).
		Int("files_in", rep.Change.FilesIn).Int("files_out", rep.Change.FilesOut).Msg("round committed")
	if w.afterCommit != nil {
		w.afterCommit(rep)
	}
}
