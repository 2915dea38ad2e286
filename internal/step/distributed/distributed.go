// Package distributed splits a compaction into tasks that other processes rewrite, and commits their
// results. Workers take no claim and commit nothing. The process that publishes reproduces the plan,
// checks every result against it, and holds the claim only for the commit.
// docs/adr/0009-workers-rewrite-one-process-commits.md explains the design.
//
// [Tasks], [Work] and [Publish] are the three stages. [Remote] and [RunShard] combine them.
package distributed

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/commit"
	"compactor/internal/gc"
	"compactor/internal/iceberg/branchview"
	"compactor/internal/outcome"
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

// coordinator is the state of a process that plans or publishes.
type coordinator struct {
	opts       Options
	session    *commit.Session
	compaction *compact.Compaction
}

func newCoordinator(o Options, step string, tbl *table.Table) *coordinator {
	o.Compact.Plan.Now = cmp.Or(o.Compact.Plan.Now, time.Now().UTC()) // Publishing must replan with the same time.
	o.Compact.Distributed = true
	s := commit.Begin(o.Commit, step, tbl)
	return &coordinator{opts: o, session: s, compaction: compact.New(s, o.Rewriter, o.Compact)}
}

// Tasks plans a table and returns one task per group. It writes a file list for each. The result lists
// the skipped files, and has a status only if there are no tasks for a reason other than an error.
func Tasks(ctx context.Context, o Options, tbl *table.Table) ([]Task, result.Step, error) {
	c := newCoordinator(o, result.StepCompact, tbl)
	tasks, err := c.planTasks(ctx, tbl)
	rep, err := c.compaction.End(ctx, err)
	return tasks, rep, err
}

// Remote plans a table, calls work to run the tasks, and publishes the results.
func Remote(ctx context.Context, o Options, tbl *table.Table, work func(context.Context, []Task) ([]TaskResult, error)) (result.Step, error) {
	c := newCoordinator(o, result.StepCompact, tbl)
	return c.compaction.End(ctx, c.runRemote(ctx, tbl, work))
}

func (c *coordinator) runRemote(ctx context.Context, current *table.Table, work func(context.Context, []Task) ([]TaskResult, error)) error {
	tasks, err := c.planTasks(ctx, current)
	if err != nil {
		return err
	}
	if len(tasks) == 0 {
		return c.runWithoutTasks(ctx)
	}
	defer c.removeFileLists(ctx, current, tasks)

	deadline := tasks[0].Plan.Now.Add(gc.MinOrphanAge - publishMargin)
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

// planTasks returns the tasks that are due. If nothing is due, it concludes the step.
func (c *coordinator) planTasks(ctx context.Context, tbl *table.Table) ([]Task, error) {
	due, err := c.compaction.Plan(ctx, tbl)
	if !due || err != nil {
		return nil, err
	}

	tasks := []Task{}
	layout := layoutDigest(tbl)
	err = c.compaction.ForEachBatch(ctx, tbl, func(plan *planner.Plan) error {
		first := len(tasks)
		for _, g := range plan.Groups {
			tasks = append(tasks, Task{
				Version: c.opts.Commit.Version, Table: tbl.Identifier(), Branch: branchview.Label(tbl),
				Metadata: tbl.MetadataLocation(), Snapshot: tbl.CurrentSnapshot().SnapshotID, Layout: layout,
				Plan: c.compaction.PlanOptions(), Group: g.ID, Files: len(g.Files), Bytes: g.Bytes, Rewrite: c.opts.Rewrite,
			})
		}
		return writeFileLists(ctx, tbl, tasks[first:], plan.Groups)
	})
	if err != nil {
		c.removeFileLists(ctx, tbl, tasks)
		return nil, err
	}
	return tasks, nil
}

// runWithoutTasks does any work that is never distributed.
func (c *coordinator) runWithoutTasks(ctx context.Context) error {
	switch {
	case c.session.IsConcluded():
		return nil
	case c.compaction.Batch() == nil: // Another shard made the plan.
		return c.session.Conclude(outcome.NothingToDo, result.NoTasks)
	}
	return c.compaction.ExecuteWithoutGroups(ctx)
}
