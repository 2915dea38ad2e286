package maintenance

import (
	"context"
	"time"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/action"
	"compactor/internal/outcome"
	"compactor/internal/runner"
	"compactor/internal/step/distributed"
)

// Task identifies one group of a distributed compaction. Programs pass it on, for example as JSON, and
// must not modify it. It contains no credentials, and its size does not depend on the group's files.
type Task = distributed.Task

// TaskResult is the outcome of a Task, to be passed to Publish unmodified. It can be encoded as JSON. Its
// Error field is empty if the task succeeded.
type TaskResult = distributed.TaskResult

// Shard identifies one process of a sharded compaction. The processes communicate only through files in
// the table's metadata directory. A shard can safely be restarted. The groups of a shard that stops responding go to
// the other shards.
type Shard struct {
	Run          string        // ID of the compaction; the same for all shards, and never reused
	Index, Count int           // zero-based index and number of shards; shard 0 plans and commits
	Wait         time.Duration // how long the other shards wait for shard 0 to start the next round
}

// Tasks plans a table as Compact does and returns one task per group. It does not acquire the claim. It
// writes a file list for each task, which Publish or orphan removal deletes. It logs skipped files and,
// if there are no tasks, the reason.
func (m *Maintainer) Tasks(ctx context.Context, ident table.Identifier, o CompactOptions) ([]Task, error) {
	r, err := m.template.NewRun(o)
	if err != nil {
		return nil, err
	}
	tasks, err := action.Tasks(ctx, r, ident, action.CompactRequest{RewriteAll: o.RewriteAll})
	return tasks, markStopped(ctx, err)
}

// Work rewrites the groups of tasks. It does not acquire the claim or commit, so it can safely run anywhere,
// be killed, or run twice. Outputs that are never published become orphan files.
//
// done is called once per task, never concurrently. A task's failure is reported in its result. Work
// returns the first error from done, or an error if a table does not load or ctx has ended.
func (m *Maintainer) Work(ctx context.Context, tasks []Task, done func(TaskResult) error) error {
	if done == nil {
		return outcome.Usagef("done is nil, so the results would be lost")
	}
	r, err := m.template.NewRun()
	if err != nil {
		return err
	}
	return markStopped(ctx, action.Work(ctx, r, tasks, done))
}

// PublishOptions configures [Maintainer.Publish].
type PublishOptions struct {
	Results []TaskResult
	Verify  bool // as in CompactOptions
}

func (o PublishOptions) build() (runner.Step, error) { return action.Publish(o.Results, o.Verify), nil }

// Publish commits the results of Work as one snapshot, holding the claim only for the commit. It checks
// row counts against the planned snapshot, acquires the claim, and rebases the results onto the head of
// the branch that was planned. Groups that cannot be rebased are dropped, and their outputs are left for
// orphan removal.
//
// A table that was planned in batches gets one snapshot per batch. Groups without a result are reported
// as left. That is not an error, because results may be published in parts. Once no group is left, Publish
// converts equality deletes, as RewriteDeletes specified for Tasks.
//
// If a group has several results, the first successful one is used. Results that were already published
// are ignored. A plan older than MinOrphanAge is skipped, because its outputs may have been removed.
func (m *Maintainer) Publish(ctx context.Context, ident table.Identifier, o PublishOptions) (CompactResult, error) {
	rep, err := m.applyOne(ctx, ident, o)
	return newCompactResult(rep), err
}
