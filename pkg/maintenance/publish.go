package maintenance

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/engine"
	"compactor/internal/iceberg/branchview"
	"compactor/internal/iceberg/manifest"
	"compactor/internal/outcome"
	"compactor/internal/parallel"
	"compactor/internal/planner"
	"compactor/internal/planner/tableplan"
	"compactor/internal/result"
	"compactor/internal/tableio"
)

// Publish commits the results of Work as one snapshot, holding the claim only for the commit. It checks
// row counts against the planned snapshot, acquires the claim, and rebases the results onto the head of
// the branch that was planned. Groups that cannot be rebased are dropped, and their outputs are left for
// orphan removal.
//
// A table that was planned in batches gets one snapshot per batch. Groups without a result are reported
// as left. That is not an error, because results may be published in parts.
//
// If a group has several results, the first successful one is used. Results that were already published
// are ignored. A plan older than MinOrphanAge is skipped, because its outputs may have been removed.
// Publish deletes the file lists of the tasks that succeeded, and returns the same errors as Compact.
func (m *Maintainer) Publish(ctx context.Context, current *table.Table, results []TaskResult) (result.Step, error) {
	if len(results) > 0 {
		current = branchview.Table(current, results[0].Branch)
	}
	c := &compaction{step: m.newStep(result.StepPublish, current)}
	err := c.publish(ctx, current, results)

	if err == nil || errors.Is(err, outcome.ErrPartial) {
		var finished []Task
		for _, r := range results {
			if r.Engine != "" { // The caller may run a failed task again.
				finished = append(finished, r.Task)
			}
		}
		m.removeFileLists(ctx, current, finished)
	}
	return c.endCompaction(ctx, err)
}

// CompactRemote is like Compact, but calls work to run the tasks, typically on other machines. work
// should return the results it has even if it fails. They are committed as by Publish, and tasks without
// a result are reported as failed. The context of work ends before results become too old to publish.
func (m *Maintainer) CompactRemote(
	ctx context.Context, current *table.Table, o CompactOptions, work func(context.Context, []Task) ([]TaskResult, error),
) (result.Step, error) {
	c := &compaction{step: m.newStep(result.StepCompact, current), opts: o}
	return c.endCompaction(ctx, c.runRemote(ctx, current, work))
}

func (c *compaction) runRemote(ctx context.Context, current *table.Table, work func(context.Context, []Task) ([]TaskResult, error)) error {
	tasks, err := c.planTasks(ctx, current)
	if err != nil {
		return err
	}
	if len(tasks) == 0 {
		return c.runWithoutTasks(ctx)
	}
	defer c.removeFileLists(ctx, current, tasks)

	deadline := tasks[0].Plan.Now.Add(MinOrphanAge - publishMargin)
	limited, cancel := context.WithDeadlineCause(ctx, deadline, errors.New("timed out because uncommitted outputs could be removed as orphans"))
	defer cancel()
	results, err := work(limited, tasks)
	if err != nil && (len(results) == 0 || ctx.Err() != nil) {
		return err
	}

	// Add a failure for every task. It takes effect only for tasks that have no real result.
	reason := "no result was returned: the worker timed out or was killed, possibly for running out of memory"
	if err != nil {
		reason = err.Error()
	}
	for _, t := range tasks {
		results = append(results, TaskResult{Task: t, Error: reason})
	}
	return c.publish(ctx, current, results)
}

func (c *compaction) publish(ctx context.Context, current *table.Table, results []TaskResult) error {
	if len(results) == 0 {
		return c.setStatus(outcome.NothingToDo, "no task results were given")
	}
	origin := results[0].Task
	base, err := c.plannedTable(ctx, current, origin)
	if err != nil {
		return err
	}
	if results, err = selectResults(results, origin); err != nil {
		return err
	}

	// The reproduced plan skips the same files as the original, and they have been reported.
	c.closeBatches()
	c.batches, c.rep.Groups = tableplan.NewBatches(origin.Plan, c.TempDir), len(results)
	var published error
	for c.batches.More() {
		given := results
		var succeeded []engine.Result
		if succeeded, results, err = c.loadNextBatch(ctx, base, results); err != nil {
			return err
		}
		if err := c.leaveGroupsWithoutResult(ctx, current, given); err != nil {
			return err
		}
		if len(succeeded) == 0 {
			continue
		}
		if c.plan.IsBatch() {
			if current, err = c.reload(ctx); err != nil {
				return err
			}
		}

		err := c.commitResults(ctx, current, base, succeeded, origin.Plan.Now)
		switch {
		case errors.Is(err, errAlreadyPublished):
			published = err
		case errors.Is(err, outcome.ErrSkipped) && c.plan.IsBatch(): // The other batches may still be valid.
			c.rep.Skipped = append(c.rep.Skipped, planner.Skip{Subject: "batch of " + succeeded[0].Group.ID, Reason: err.Error()})
		case err != nil:
			return err
		}
	}
	return c.summarizePublish(published)
}

// summarizePublish sets the final status, given the result of commitResults.
func (c *compaction) summarizePublish(err error) error {
	published := errors.Is(err, errAlreadyPublished)
	switch {
	case err != nil && !published:
		return err
	case published && c.commits()+len(c.rep.Failed)+len(c.rep.Skipped) == 0:
		return c.setStatus(outcome.NothingToDo, errAlreadyPublished.Error()+c.missingResultsClause())
	default:
		return c.summarize()
	}
}

// commitResults verifies groups that were rewritten elsewhere against base, the table version that they
// were planned on, and commits them on the head of the branch. No output is older than plannedAt.
// It returns errAlreadyPublished if all outputs are live.
func (c *compaction) commitResults(ctx context.Context, current, base *table.Table, succeeded []engine.Result, plannedAt time.Time) error {
	if len(succeeded) == 0 {
		return nil
	}
	for _, r := range succeeded {
		c.plan.Loader.Watch(r.Outputs)
	}

	// Manifests that are read now need not be read again under the claim.
	head, err := tableplan.Refresh(ctx, current, c.plan)
	if err != nil {
		return fmt.Errorf("plan %s: %w", tableName(current), err)
	}
	if c.commits() == 0 {
		c.reportTableSize(head.Live)
	}
	succeeded = slices.DeleteFunc(slices.Clone(succeeded), func(r engine.Result) bool { return isLive(head, r.Outputs) })
	if len(succeeded) == 0 {
		return errAlreadyPublished
	}

	work := &rewriteCommit{compaction: c, results: succeeded}
	published := publishedRewrite{work: work, submitted: slices.Clone(succeeded)}
	if err := work.verify(ctx, base); err != nil {
		return err
	}

	c.rounds++
	err = c.runRound(ctx, c.rounds, func(_ context.Context, _ *table.Table, rep *result.Round) (*preparedCommit, error) {
		prepared := work.prepare(rep)
		prepared.rebaser, prepared.writtenAt = published, plannedAt
		return prepared, nil
	})
	if err != nil {
		return err
	}
	return c.runDeleteRounds(ctx)
}

// publishedRewrite is the rebaser for groups that another process rewrote.
type publishedRewrite struct {
	work      *rewriteCommit
	submitted []engine.Result // all groups, including any that a rebase drops
}

// verify rebases the groups onto the table that was loaded under the claim. It never returns
// ErrConflict, because this process cannot prepare the work again.
func (p publishedRewrite) verify(ctx context.Context, tbl *table.Table) error {
	err := p.rebase(ctx, tbl)
	if !errors.Is(err, outcome.ErrConflict) {
		return err
	}

	// No group is left. That is expected if a concurrent Publish committed the same results.
	for _, r := range p.submitted {
		if !isLive(p.work.compaction.plan, r.Outputs) {
			return fmt.Errorf("%s: %w", err.Error(), outcome.ErrSkipped)
		}
	}
	return errAlreadyPublished
}

func (p publishedRewrite) rebase(ctx context.Context, tbl *table.Table) error {
	return p.work.rebase(ctx, tbl)
}

// unusedFiles excludes the outputs of dropped groups, which a concurrent Publish may have committed.
func (p publishedRewrite) unusedFiles(superseded []string) []string {
	return slices.DeleteFunc(slices.Clone(superseded), p.work.reuses)
}

var errAlreadyPublished = errors.New("all results were already published")

// isLive reports whether the plan's snapshot already contains all outputs of a group.
func isLive(p *planner.Plan, outputs []iceberg.DataFile) bool {
	return p.Snapshot != nil && len(outputs) > 0 &&
		!slices.ContainsFunc(outputs, func(df iceberg.DataFile) bool { return p.Snapshot.ByPath[df.FilePath()] == nil })
}

// plannedTable returns the table version that a task was planned on, if its result can be published.
func (c *compaction) plannedTable(ctx context.Context, current *table.Table, t Task) (*table.Table, error) {
	if !slices.Equal(t.Table, current.Identifier()) {
		return nil, fmt.Errorf("these are results for %s, not for %s: %w", identString(t.Table), tableName(current), outcome.ErrSkipped)
	}
	if planned := cmp.Or(t.Branch, table.MainBranch); planned != c.branch {
		return nil, fmt.Errorf("these are results for branch %s, not for %s: %w", planned, c.branch, outcome.ErrSkipped)
	}
	if err := cmp.Or(checkBranch(current), checkUncommittedAge(t.Plan.Now)); err != nil {
		return nil, err
	}
	return c.tableOfTask(ctx, current, t)
}

// selectResults returns one result per group. It runs before the first batch is committed, because a
// failed integrity check casts doubt on all results.
func selectResults(results []TaskResult, origin Task) (selected []TaskResult, err error) {
	// Only the first result of each group is used, so sort successes before failures.
	slices.SortStableFunc(results, func(a, b TaskResult) int { return cmp.Compare(min(1, len(a.Error)), min(1, len(b.Error))) })
	seen := make(map[[2]string]bool) // A result with another digest is kept, so that it is rejected later.
	for _, r := range results {
		if err := checkSamePlan(r.Task, origin); err != nil {
			return nil, err
		}
		key := [2]string{r.Group, r.Digest}
		if seen[key] {
			continue
		}
		if r.IntegrityFailed {
			return nil, fmt.Errorf("group %s: %s: %w", r.Group, r.Error, outcome.ErrIntegrity)
		}
		seen[key], selected = true, append(selected, r)
	}
	return selected, nil
}

// loadNextBatch reproduces the next batch of the plan, validates its results and reads their outputs. It
// returns the groups that succeeded, and the results that belong to later batches.
func (c *compaction) loadNextBatch(ctx context.Context, base *table.Table, results []TaskResult) (succeeded []engine.Result, later []TaskResult, err error) {
	if c.plan, err = c.batches.Next(ctx, base); err != nil {
		return nil, nil, fmt.Errorf("plan %s: %w", tableName(base), err)
	}
	groups := make(map[string]planner.Group, len(c.plan.Groups))
	for _, g := range c.plan.Groups {
		groups[g.ID] = g
	}

	var done []TaskResult
	for _, r := range results {
		g, planned := groups[r.Group]
		if !planned {
			later = append(later, r)
			continue
		}
		if err := r.checkGroup(g); err != nil {
			return nil, nil, err
		}

		if r.Engine == "" {
			reason := cmp.Or(r.Error, "no outputs: the task was not run by compactor work")
			c.rep.Failed = append(c.rep.Failed, planner.Skip{Subject: "group " + r.Group, Reason: reason, Files: r.Files, Bytes: r.Bytes})
			c.failure = errors.New(reason)
			c.leaveGroup(g)
			continue
		}
		if r.Checksum != r.computeChecksum() {
			return nil, nil, fmt.Errorf("the result of %s was modified after compactor work wrote it: %w", r.Group, outcome.ErrSkipped)
		}
		c.rep.Skipped, done = append(c.rep.Skipped, r.Skipped...), append(done, r)
	}
	if len(later) > 0 && !c.batches.More() {
		return nil, nil, later[0].mismatchError()
	}

	succeeded = make([]engine.Result, len(done))
	err = parallel.ForEach(ctx, parallel.Requests, done, func(ctx context.Context, i int, r TaskResult) error {
		outputs, err := readOutputs(ctx, base, r)
		succeeded[i] = engine.NewResult(r.rewrittenPart(groups[r.Group]), outputs, r.Engine, r.Ordered)
		return err
	})
	return succeeded, later, err
}

// readOutputs returns the data files in a result's manifests, after checking that they exist.
func readOutputs(ctx context.Context, tbl *table.Table, r TaskResult) ([]iceberg.DataFile, error) {
	var manifests []iceberg.ManifestFile
	for _, m := range r.Outputs {
		manifests = append(manifests, manifest.File(m).Manifest(tbl.Metadata().Version()))
	}
	outputs, err := readDataFiles(ctx, tbl, manifests)
	if err != nil {
		return nil, err
	}
	if err := checkOutputsExist(ctx, tbl, outputs); err != nil {
		return nil, fmt.Errorf("%s: %w", r.Group, err)
	}
	return outputs, nil
}

// checkOutputsExist returns an error if an output was deleted or does not have its recorded size.
func checkOutputsExist(ctx context.Context, tbl *table.Table, outputs []iceberg.DataFile) error {
	files, err := tableio.Open(ctx, tbl)
	if err != nil {
		return err
	}
	for _, df := range outputs {
		info, err := files.Stat(df.FilePath())
		if err != nil {
			return fmt.Errorf("check output: %w", err)
		}
		if info.Size() != df.FileSizeBytes() {
			return fmt.Errorf("output %s has %d bytes, not %d: %w", df.FilePath(), info.Size(), df.FileSizeBytes(), outcome.ErrIntegrity)
		}
	}
	return nil
}

// readDataFiles returns the live data files in manifests, including their column statistics.
func readDataFiles(ctx context.Context, tbl *table.Table, manifests []iceberg.ManifestFile) (out []iceberg.DataFile, err error) {
	reader, err := manifest.NewReader(ctx, tbl)
	if err != nil {
		return nil, fmt.Errorf("read outputs: %w", err)
	}
	reader.AllFields = true
	for _, m := range manifests {
		for e, err := range reader.Entries(ctx, m) {
			if err != nil {
				return nil, fmt.Errorf("read outputs: %w", err)
			}
			out = append(out, e.DataFile())
		}
	}
	return out, nil
}

// atSnapshot returns an in-memory copy of tbl whose main branch points to the given snapshot.
func atSnapshot(tbl *table.Table, id int64) (*table.Table, error) {
	meta, err := manifest.ModifiedMetadata(tbl, func(b *table.MetadataBuilder) error {
		return b.SetSnapshotRef(table.MainBranch, id, table.BranchRef)
	})
	if err != nil {
		return nil, fmt.Errorf("read snapshot %d of %s: %w", id, tableName(tbl), err)
	}
	return table.New(tbl.Identifier(), meta, tbl.MetadataLocation(), tbl.FS, nil), nil
}
