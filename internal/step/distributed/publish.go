package distributed

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/commit"
	"compactor/internal/engine"
	"compactor/internal/iceberg/branchview"
	"compactor/internal/iceberg/manifest"
	"compactor/internal/outcome"
	"compactor/internal/parallel"
	"compactor/internal/planner"
	"compactor/internal/planner/tableplan"
	"compactor/internal/result"
	"compactor/internal/step/compact"
	"compactor/internal/tablename"
)

// Publish commits the files that Work has written, on the branch that the tasks were planned on. current is the table
// as the catalog has it now, and results must come from one call of Tasks. Unless the whole step fails, Publish then
// deletes the lists of input files that Tasks has stored for the tasks that succeeded.
func Publish(ctx context.Context, o Options, current *table.Table, results []TaskResult) (result.Step, error) {
	if len(results) > 0 {
		current = branchview.Table(current, results[0].Branch)
	}

	c := newCoordinator(o, result.StepPublish, current)
	err := c.publish(ctx, current, results)
	if err == nil || errors.Is(err, outcome.ErrPartial) {
		var finished []Task
		for _, r := range results {
			if r.Succeeded { // The caller may run a failed task again.
				finished = append(finished, r.Task)
			}
		}
		c.removeFileLists(ctx, current, finished)
	}
	return c.compaction.End(ctx, err)
}

// publish checks the workers' results and commits them. A result does not list its input files, so publish plans the
// original table version again, with the original options, and matches each result with a file group of that plan. A
// large table is planned in several parts, called batches, and each batch is committed separately.
func (c *coordinator) publish(ctx context.Context, current *table.Table, results []TaskResult) error {
	committer := c.committer
	if len(results) == 0 {
		return committer.Conclude(outcome.NothingToDo, result.NoResults)
	}
	origin := results[0].Task

	// Find the table version that the tasks were planned on, if their results can be published.
	if !slices.Equal(origin.Table, current.Identifier()) {
		return fmt.Errorf("these are results for %s, not for %s: %w", tablename.String(origin.Table), tablename.Of(current), outcome.ErrSkipped)
	}
	if planned := cmp.Or(origin.Branch, table.MainBranch); planned != branchview.Name(current) {
		return fmt.Errorf("these are results for branch %s, not for %s: %w", planned, branchview.Name(current), outcome.ErrSkipped)
	}
	if err := cmp.Or(branchview.Check(current), commit.CheckFileAge(origin.Plan.Now)); err != nil {
		return err
	}
	base, err := tableOfTask(ctx, current, origin, c.opts.Commit.Version)
	if err != nil {
		return err
	}

	if results, err = selectResults(results, origin); err != nil {
		return err
	}

	// Commit batch by batch. A result whose group is not in this batch waits for a later batch, and is an error if the
	// last batch does not have its group either.
	committer.Result.Groups = len(results)
	alreadyPublished := false
	for batch, err := range c.compaction.Reproduce(ctx, base, origin.Plan) {
		if err != nil {
			return err
		}
		loaded, later, err := c.loadResults(ctx, base, batch.Plan.Groups, results)
		if err == nil && len(later) > 0 && batch.IsLast {
			return later[0].mismatchError()
		}
		if err == nil {
			err = c.leaveGroupsWithoutResult(ctx, current, batch.Plan, results)
		}
		results = later
		if err == nil && len(loaded) > 0 && batch.Plan.IsBatch() {
			current, err = committer.Reload(ctx)
		}
		if err != nil {
			return err
		}

		switch err := c.compaction.Publish(ctx, current, base, loaded, origin.Plan.Now); {
		case errors.Is(err, compact.ErrAlreadyPublished):
			alreadyPublished = true
		case errors.Is(err, outcome.ErrSkipped) && batch.Plan.IsBatch(): // The other batches may still be valid.
			c.compaction.Tally.Skip(planner.Skip{Subject: "batch of " + loaded[0].Group.ID, Reason: err.Error()})
		case err != nil:
			return err
		}
		if err := c.compaction.PublishDeletes(ctx); err != nil {
			return err
		}
	}

	// Publishing the same results twice is not an error.
	if alreadyPublished && c.compaction.Tally.Commits()+len(committer.Result.Failed)+len(committer.Result.Skipped) == 0 {
		return committer.Conclude(outcome.NothingToDo, result.AlreadyPublished)
	}
	return c.compaction.Conclude()
}

// leaveGroupsWithoutResult finds the file groups of plan for which the caller of Publish has passed no result, and
// reports them as work that is left for the next run. It omits groups whose files have changed in current since the
// plan.
func (c *coordinator) leaveGroupsWithoutResult(ctx context.Context, current *table.Table, plan *planner.Plan, results []TaskResult) error {
	hasResult := make(map[string]bool, len(results))
	for _, r := range results {
		hasResult[r.Group] = true
	}
	if !slices.ContainsFunc(plan.Groups, func(g planner.Group) bool { return !hasResult[g.ID] }) {
		return nil
	}

	// A group that has lost files was committed by an earlier Publish, or can no longer be.
	head, err := tableplan.Refresh(ctx, current, plan)
	if err != nil {
		return fmt.Errorf("plan %s: %w", c.committer.Name(), err)
	}
	for _, g := range head.Groups {
		if !hasResult[g.ID] && !g.IsRemainder() {
			c.compaction.Tally.Leave(g)
			c.committer.Result.Distribution.MissingResults++
			c.committer.Result.Groups++
		}
	}
	return nil
}

// selectResults returns one result per file group, since a task may have run several times. It prefers a success to a
// failure, for which it sorts results in place. origin is any task of the expected plan; a result of another plan is an
// error.
//
// If a selected result reports a failed integrity check, selectResults returns ErrIntegrity. Such a failure casts doubt
// on all results, so call selectResults before committing any of them.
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
		seen[key] = true
		selected = append(selected, r)
	}
	return selected, nil
}

// loadResults converts the workers' results for the planned file groups into the form that package compact commits,
// which includes reading the manifests that list their output files. A task that failed becomes a result with Err set.
// The results whose group is not in planned are returned unchanged, as others.
//
// It returns ErrSkipped if a worker was given other files than the planned group has, or if a result was modified.
func (c *coordinator) loadResults(
	ctx context.Context, base *table.Table, planned []planner.Group, results []TaskResult,
) (loaded []engine.Result, others []TaskResult, err error) {
	groups := make(map[string]planner.Group, len(planned))
	for _, g := range planned {
		groups[g.ID] = g
	}

	// The commit replaces a group's files with a result's outputs. If the outputs were written from other files, it
	// would lose some rows and duplicate others.
	var own []TaskResult
	for _, r := range results {
		g, isPlanned := groups[r.Group]
		if !isPlanned {
			others = append(others, r)
			continue
		}
		if err := r.checkGroup(g); err != nil {
			return nil, nil, err
		}
		if r.Succeeded && r.Checksum != r.computeChecksum() {
			return nil, nil, fmt.Errorf("the result of %s was modified after compactor work wrote it: %w", r.Group, outcome.ErrSkipped)
		}
		c.compaction.Tally.Skip(r.Skipped...)
		own = append(own, r)
	}

	loaded = make([]engine.Result, len(own))
	err = parallel.ForEach(ctx, parallel.Requests, own, func(ctx context.Context, i int, r TaskResult) error {
		if !r.Succeeded {
			loaded[i] = engine.Result{Group: groups[r.Group], Err: errors.New(cmp.Or(r.Error, "no outputs: the task was not run by compactor work"))}
			return nil
		}
		outputs, err := readOutputs(ctx, base, r)
		loaded[i] = engine.NewResult(r.rewrittenPart(groups[r.Group]), outputs, r.Ordered)
		loaded[i].Verified = r.Verified
		return err
	})
	return loaded, others, err
}

// readOutputs returns the data files that a worker wrote for r, including their column statistics. It reads them from
// the manifests in r.Outputs.
func readOutputs(ctx context.Context, tbl *table.Table, r TaskResult) (out []iceberg.DataFile, err error) {
	reader, err := manifest.NewReader(ctx, tbl)
	if err != nil {
		return nil, fmt.Errorf("read outputs: %w", err)
	}
	reader.AllFields = true
	for _, m := range r.Outputs {
		for e, err := range reader.Entries(ctx, manifest.File(m).Manifest(tbl.Metadata().Version())) {
			if err != nil {
				return nil, fmt.Errorf("read outputs: %w", err)
			}
			out = append(out, e.DataFile())
		}
	}
	return out, nil
}
