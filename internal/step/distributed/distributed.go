// Package distributed splits a compaction into tasks that other processes rewrite, and commits their results. Workers
// take no claim and commit nothing. The process that commits checks every result against its own plan, and holds the
// claim only for the commit. docs/adr/0009-workers-rewrite-one-process-commits.md explains the design.
//
// There are two ways to use the package. [Remote] and [RunShard] run a whole compaction in rounds, like package
// compact, but have other processes rewrite the file groups of each round. [Tasks], [Work] and [Publish] are the three
// stages of a single round, for an external scheduler that calls each stage itself.
package distributed

import (
	"cmp"
	"context"
	"time"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/commit"
	"compactor/internal/iceberg/branchview"
	"compactor/internal/planner"
	"compactor/internal/result"
	"compactor/internal/step/compact"
)

// Options configures a distributed compaction.
type Options struct {
	Commit   commit.Config
	Rewriter compact.Rewriter
	Compact  compact.Options
	Rewrite  RewriteSettings // copied into each Task
}

// coordinator holds the state of the compaction step in a process that plans tasks, commits their results or runs a
// shard.
type coordinator struct {
	opts       Options
	committer  *commit.Committer
	compaction *compact.Compaction
}

// newCoordinator begins a step on tbl. step is the name under which the step is reported. It overrides the options that
// a distributed compaction depends on: for example, the claim is held only for commits.
func newCoordinator(o Options, step string, tbl *table.Table) *coordinator {
	o.Compact.Plan.Now = cmp.Or(o.Compact.Plan.Now, time.Now().UTC()) // Publishing must replan with the same time.
	o.Compact.Distributed = true
	o.Compact.ClaimOnlyCommits = true
	committer := commit.Begin(o.Commit, step, tbl)
	return &coordinator{opts: o, committer: committer, compaction: compact.New(committer, o.Rewriter, o.Compact)}
}

// Tasks plans the compaction of a table and returns one task per file group, for the caller to pass to Work. For each
// task, it stores the list of the group's files in the table's metadata directory. It commits nothing.
//
// The returned step lists the files that the plan skipped. If there are no tasks, its status says why. If there are
// tasks, it has no status.
func Tasks(ctx context.Context, o Options, tbl *table.Table) ([]Task, result.Step, error) {
	c := newCoordinator(o, result.StepCompact, tbl)
	tasks, err := c.planTasks(ctx, tbl)
	rep, err := c.compaction.End(ctx, err)
	return tasks, rep, err
}

// planTasks plans all of tbl and returns one task per file group that needs rewriting. If there is no such group, it
// records the step's final status and returns no tasks. It stores the list of each task's files in the table's metadata
// directory, and deletes those lists again after an error.
func (c *coordinator) planTasks(ctx context.Context, tbl *table.Table) ([]Task, error) {
	due, err := c.compaction.Plan(ctx, tbl)
	if !due || err != nil {
		return nil, err
	}

	tasks := []Task{}
	err = c.compaction.ForEachBatch(ctx, tbl, func(plan *planner.Plan) error {
		batch, err := c.newTasks(ctx, tbl, plan.Groups)
		tasks = append(tasks, batch...)
		return err
	})
	if err != nil {
		c.removeFileLists(ctx, tbl, tasks)
		return nil, err
	}
	return tasks, nil
}

// newTasks returns one task per file group, and stores the list of each task's files in the table's metadata directory.
// It returns the tasks even together with an error, so that the caller can delete the lists that were written.
func (c *coordinator) newTasks(ctx context.Context, tbl *table.Table, groups []planner.Group) (tasks []Task, err error) {
	layout := layoutDigest(tbl)
	for _, g := range groups {
		tasks = append(tasks, Task{
			Version: c.opts.Commit.Version, Table: tbl.Identifier(), Branch: branchview.Label(tbl),
			Metadata: tbl.MetadataLocation(), Snapshot: tbl.CurrentSnapshot().SnapshotID, Layout: layout,
			Plan: c.compaction.PlanOptions(), Group: g.ID, Files: len(g.Files), Bytes: g.Bytes, Rewrite: c.opts.Rewrite,
		})
	}
	return tasks, writeFileLists(ctx, tbl, tasks, groups)
}
