package maintenance

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/manifest"
	"compactor/internal/parallel"
	"compactor/pkg/rewrite"
	"compactor/pkg/rewrite/plan"
)

// Publish commits the results of Work as one snapshot, holding the claim only for the commit. It checks
// row counts against the planned snapshot, acquires the claim, and rebases the results onto the head of
// main. Groups that cannot be rebased are dropped, and their outputs are left for orphan removal.
//
// If a group has several results, the first successful one is used. Results that were already published
// are ignored. A plan older than MinOrphanAge is skipped, because its outputs may have been removed.
// Publish deletes the file lists of the tasks that succeeded, and returns the same errors as Compact.
func (m *Maintainer) Publish(ctx context.Context, current *table.Table, results []TaskResult) (StepReport, error) {
	c := &compaction{step: m.newStep(StepPublish, current)}
	err := c.publish(ctx, current, results)

	if err == nil || errors.Is(err, ErrPartial) {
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
) (StepReport, error) {
	c := &compaction{step: m.newStep(StepCompact, current), opts: o}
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
		return c.setStatus(StatusNothingToDo, "no task results were given")
	}
	base, succeeded, err := c.loadResults(ctx, current, results)
	if err != nil {
		return err
	}
	return c.commitResults(ctx, current, base, succeeded, func(prepared *preparedCommit) { prepared.writtenAt = results[0].Plan.Now })
}

// commitResults verifies groups that were rewritten elsewhere against base, the table version that they
// were planned on, and commits them on the head of main. customize adjusts the commit.
func (c *compaction) commitResults(ctx context.Context, current, base *table.Table, succeeded []rewrite.Result, customize func(*preparedCommit)) error {
	if len(succeeded) == 0 {
		return c.summarize()
	}

	// Manifests that are read now need not be read again under the claim.
	head, err := c.plan.Refresh(ctx, current)
	if err != nil {
		return fmt.Errorf("plan %s: %w", tableName(current), err)
	}
	c.reportTableSize(head.Live)
	succeeded = slices.DeleteFunc(succeeded, func(r rewrite.Result) bool { return isLive(head, r.Outputs) })
	switch {
	case len(succeeded) == 0 && len(c.rep.Failed)+len(c.rep.Skipped) == 0:
		return c.setStatus(StatusNothingToDo, errAlreadyPublished.Error())
	case len(succeeded) == 0:
		return c.summarize()
	}

	work := &rewriteCommit{compaction: c, results: succeeded}
	published := publishedRewrite{work: work, submitted: slices.Clone(succeeded)}
	if err := work.verify(ctx, base); err != nil {
		return err
	}

	err = c.runRound(ctx, 1, func(_ context.Context, tbl *table.Table, rep *RoundReport) (*preparedCommit, error) {
		if tbl.Metadata().TableUUID() != base.Metadata().TableUUID() {
			return nil, fmt.Errorf("%s was dropped and recreated after it was planned: %w", tableName(tbl), ErrSkipped)
		}
		prepared := work.prepare(rep)
		prepared.rebaser = published
		customize(prepared)
		return prepared, nil
	})
	if errors.Is(err, errAlreadyPublished) {
		return c.setStatus(StatusNothingToDo, errAlreadyPublished.Error())
	}
	if err == nil {
		err = c.runDeleteRounds(ctx, 2)
	}
	if err != nil {
		return err
	}
	return c.summarize()
}

// publishedRewrite is the rebaser for groups that another process rewrote.
type publishedRewrite struct {
	work      *rewriteCommit
	submitted []rewrite.Result // all groups, including any that a rebase drops
}

// verify rebases the groups onto the table that was loaded under the claim. It never returns
// ErrConflict, because this process cannot prepare the work again.
func (p publishedRewrite) verify(ctx context.Context, tbl *table.Table) error {
	err := p.rebase(ctx, tbl)
	if !errors.Is(err, ErrConflict) {
		return err
	}

	// No group is left. That is expected if a concurrent Publish committed the same results.
	for _, r := range p.submitted {
		if !isLive(p.work.compaction.plan, r.Outputs) {
			return fmt.Errorf("%s: %w", err.Error(), ErrSkipped)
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
func isLive(p *plan.Plan, outputs []iceberg.DataFile) bool {
	return p.Snapshot != nil && len(outputs) > 0 &&
		!slices.ContainsFunc(outputs, func(df iceberg.DataFile) bool { return p.Snapshot.ByPath[df.FilePath()] == nil })
}

// loadResults validates task results, reproduces their plan and reads their outputs. It returns the
// table version that was planned and the groups that succeeded.
func (c *compaction) loadResults(ctx context.Context, current *table.Table, results []TaskResult) (base *table.Table, succeeded []rewrite.Result, err error) {
	if !slices.Equal(results[0].Table, current.Identifier()) {
		return nil, nil, fmt.Errorf("these are results for %s, not for %s: %w", identString(results[0].Table), tableName(current), ErrSkipped)
	}
	if err := checkUncommittedAge(results[0].Plan.Now); err != nil {
		return nil, nil, err
	}
	p, err := c.replan(ctx, current, results[0].Task)
	if err != nil {
		return nil, nil, err
	}

	var done []TaskResult
	var groups []plan.Group
	seen := make(map[string]bool)

	// Only the first result of each group is used, so sort successes before failures.
	slices.SortStableFunc(results, func(a, b TaskResult) int { return cmp.Compare(min(1, len(a.Error)), min(1, len(b.Error))) })
	for _, r := range results {
		g, err := p.group(r.Task)
		if err != nil {
			return nil, nil, err
		}
		if seen[r.Group] {
			continue
		}
		if r.IntegrityFailed {
			return nil, nil, fmt.Errorf("group %s: %s: %w", r.Group, r.Error, ErrIntegrity)
		}
		seen[r.Group] = true

		if r.Engine == "" {
			reason := cmp.Or(r.Error, "no outputs: the task was not run by compactor work")
			c.rep.Failed = append(c.rep.Failed, Skip{Subject: "group " + r.Group, Reason: reason, Files: r.Files, Bytes: r.Bytes})
			c.failure = errors.New(reason)
			continue
		}
		if r.Checksum != r.computeChecksum() {
			return nil, nil, fmt.Errorf("the result of %s was modified after compactor work wrote it: %w", r.Group, ErrSkipped)
		}

		c.rep.Skipped = append(c.rep.Skipped, r.Skipped...)
		done, groups = append(done, r), append(groups, r.rewrittenPart(g))
	}

	succeeded = make([]rewrite.Result, len(done))
	err = parallel.ForEach(ctx, parallel.Requests, done, func(ctx context.Context, i int, r TaskResult) error {
		outputs, err := readOutputs(ctx, p.tbl, r)
		succeeded[i] = rewrite.NewResult(groups[i], outputs, r.Engine, r.Ordered)
		return err
	})
	if err != nil {
		return nil, nil, err
	}

	c.plan, c.rep.Groups = p.plan, len(seen)
	return p.tbl, succeeded, nil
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
	files, err := openStorage(ctx, tbl)
	if err != nil {
		return err
	}
	for _, df := range outputs {
		info, err := files.Stat(df.FilePath())
		if err != nil {
			return fmt.Errorf("check output: %w", err)
		}
		if info.Size() != df.FileSizeBytes() {
			return fmt.Errorf("output %s has %d bytes, not %d: %w", df.FilePath(), info.Size(), df.FileSizeBytes(), ErrIntegrity)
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
