package maintenance

import (
	"cmp"
	"context"
	"time"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/step/distributed"
	"compactor/internal/tablename"
)

// Task identifies one group of a distributed compaction. Programs pass it on, for example as JSON, and
// must not modify it. It contains no credentials, and its size does not depend on the group's files.
type Task = distributed.Task

// TaskResult is the outcome of a Task, to be passed to Publish unmodified. It can be encoded as JSON. Its
// Error field is empty if the task succeeded.
type TaskResult = distributed.TaskResult

// Shard identifies one process of a sharded compaction. The processes communicate only through files in
// the table's metadata directory.
type Shard struct {
	Run          string        // ID of the compaction; the same for all shards, and never reused
	Index, Count int           // zero-based index and number of shards; shard 0 plans and publishes
	Wait         time.Duration // timeout for the plan and, once shard 0 has done its tasks, for the other results
}

// Tasks plans a table as Compact does and returns one task per group. It does not acquire the claim. It
// writes a file list for each task, which Publish or orphan removal deletes. It logs skipped files and,
// if there are no tasks, the reason.
func (m *Maintainer) Tasks(ctx context.Context, tbl *table.Table, o CompactOptions) ([]Task, error) {
	tasks, rep, err := distributed.Tasks(ctx, m.distributedOptions(ctx, tbl, o), tbl)

	log := m.Log.With().Str("table", tablename.Of(tbl)).Logger()
	for _, r := range rep.Skipped {
		log.Warn().Str("subject", r.Subject).Str("reason", r.Reason).Msg("files skipped")
	}
	if rep.Status != "" {
		rep, err = explain(tbl, rep, err)
	}
	if err == nil && len(tasks) == 0 {
		log.Info().Str("reason", cmp.Or(rep.Reason, "only delete files or manifests need work; run compactor compact")).Msg("no tasks")
	}
	return tasks, err
}

// Work rewrites the groups of tasks, up to o.Resources.Parallel at a time. All tasks must belong to one plan. Work
// does not acquire the claim or commit, so it can safely run anywhere, be killed, or run twice. Outputs
// that are never published become orphan files. It reads the tasks' file lists, and no manifests.
//
// Of o, only Resources and Progress apply: the tasks carry the other options.
//
// done is called once per task, never concurrently. A task's failure is reported in its result. Work
// returns the first error from done, or an error if ctx has ended.
func (m *Maintainer) Work(ctx context.Context, current *table.Table, tasks []Task, o CompactOptions, done func(TaskResult) error) error {
	if len(tasks) > 0 {
		settings := tasks[0].Rewrite
		o.Recompress, o.ServerSideCopy = settings.Recompress, settings.StoreCopy
	}
	return distributed.Work(ctx, m.distributedOptions(ctx, current, o), current, tasks, done)
}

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
//
// Of o, only Verify and Resources apply.
func (m *Maintainer) Publish(ctx context.Context, current *table.Table, results []TaskResult, o CompactOptions) (Result, error) {
	o = CompactOptions{Verify: o.Verify, Resources: o.Resources}
	rep, err := distributed.Publish(ctx, m.distributedOptions(ctx, current, o), current, results)
	return explain(current, rep, err)
}

// CompactRemote is like Compact, but calls work to run the tasks, typically on other machines. work
// should return the results it has even if it fails. They are committed as by Publish, and tasks without
// a result are reported as failed. The context of work ends before results become too old to publish.
func (m *Maintainer) CompactRemote(
	ctx context.Context, tbl *table.Table, o CompactOptions, work func(context.Context, []Task) ([]TaskResult, error),
) (Result, error) {
	rep, err := distributed.Remote(ctx, m.distributedOptions(ctx, tbl, o), tbl, work)
	return explain(tbl, rep, err)
}

// CompactShard runs one shard of a compaction that is split across processes. Each shard rewrites its
// groups. Shard 0 then commits all results, holding the claim only for the
// commit. A shard can safely be restarted. The groups of a shard that times out are left for the next
// compaction, and the error wraps ErrPartial.
func (m *Maintainer) CompactShard(ctx context.Context, tbl *table.Table, o CompactOptions, s Shard) (Result, error) {
	rep, err := distributed.RunShard(ctx, m.distributedOptions(ctx, tbl, o), tbl, distributed.Shard(s))
	return explain(tbl, rep, err)
}

func (m *Maintainer) distributedOptions(ctx context.Context, tbl *table.Table, o CompactOptions) distributed.Options {
	return distributed.Options{
		Commit: m.commitConfig(), Rewriter: m.rewriter(ctx, o), Compact: m.compactOptions(tbl, o),
		Rewrite: distributed.RewriteSettings{Recompress: o.Recompress, StoreCopy: o.ServerSideCopy},
	}
}
