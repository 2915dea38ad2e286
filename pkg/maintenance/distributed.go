package maintenance

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/config"
	"compactor/internal/outcome"
	"compactor/internal/result"
	"compactor/internal/runner"
	"compactor/internal/step/compact"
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
func (m *Maintainer) Tasks(ctx context.Context, ident table.Identifier, o CompactOptions) (_ []Task, err error) {
	defer markStopped(ctx, &err)
	r, err := m.newRun(o)
	if err != nil {
		return nil, err
	}
	if r.DryRun {
		return nil, errNoDryRun
	}
	if err := (runner.Tables{Names: []table.Identifier{ident}}).Validate(); err != nil {
		return nil, err
	}
	if err := r.FindReadOnlyTables(ctx); err != nil {
		return nil, err
	}
	t, err := r.Load(ctx, r.CanonicalName(ctx, ident))
	if err != nil {
		return nil, err
	}
	if rep, disabled := t.Disabled(publishOp{}); disabled {
		t.Log.Info().Str("table", t.Name).Str("reason", rep.Reason).Msg("no tasks")
		return nil, nil
	}
	if err := t.ValidateProperties(result.StepCompact); err != nil {
		return nil, err
	}
	if t, err = t.OnBranch(t.Policy.Branch); err != nil {
		return nil, fmt.Errorf("%s: %w", t.Name, err)
	}

	options, endProgress := compactOp{RewriteAll: o.RewriteAll}.options(t)
	defer endProgress()
	tasks, rep, err := distributed.Tasks(ctx, options, t.Table)

	log := t.Log.With().Str("table", t.Name).Logger()
	for _, skip := range rep.Skipped {
		log.Warn().Str("subject", skip.Subject).Str("reason", skip.Reason).Msg("files skipped")
	}
	if rep.Status != "" {
		rep, err = explained(t, rep, err)
	}
	if err == nil && len(tasks) == 0 {
		log.Info().Str("reason", cmp.Or(rep.Reason, "only delete files or manifests need work; run compactor compact")).Msg("no tasks")
	}
	return tasks, err
}

// Work rewrites the groups of tasks. It does not acquire the claim or commit, so it can safely run anywhere,
// be killed, or run twice. Outputs that are never published become orphan files.
//
// done is called once per task, never concurrently. A task's failure is reported in its result. Work
// returns the first error from done, or an error if a table does not load or ctx has ended.
func (m *Maintainer) Work(ctx context.Context, tasks []Task, done func(TaskResult) error) (err error) {
	defer markStopped(ctx, &err)
	if done == nil {
		return outcome.Usagef("done is nil, so the results would be lost")
	}
	r, err := m.newRun()
	if err != nil {
		return err
	}
	if r.DryRun {
		return errNoDryRun
	}
	r.Budget.Divide(1, r.Log)
	ctx = r.Budget.ShareUploads(ctx)

	// Consecutive tasks that were planned from the same metadata file run as one batch.
	for len(tasks) > 0 {
		first := tasks[0]
		n := slices.IndexFunc(tasks, func(task distributed.Task) bool { return task.Metadata != first.Metadata })
		if n < 0 {
			n = len(tasks)
		}
		t, err := r.Load(ctx, first.Table)
		if err != nil {
			return err
		}

		// A task carries the policy with which it was planned.
		t.Policy.Compact = config.Compact{Recompress: first.Rewrite.Recompress, ServerSideCopy: first.Rewrite.StoreCopy}
		o, endProgress := compactOp{}.options(t)
		err = distributed.Work(ctx, o, t.Table, tasks[:n], done)
		endProgress()
		if err != nil {
			return err
		}
		tasks = tasks[n:]
	}
	return nil
}

// PublishOptions configures [Maintainer.Publish].
type PublishOptions struct {
	Results []TaskResult
	Verify  bool // as in CompactOptions
}

func (o PublishOptions) build() (runner.Operation, error) { return publishOp(o), nil }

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

// errNoDryRun rejects a dry run of a stage that exists only to write.
var errNoDryRun = outcome.Usagef("tasks, work and publish have no dry run; use a dry run of compact")

type publishOp PublishOptions

func (publishOp) Traits() runner.Traits {
	return runner.Traits{Name: result.StepPublish, Distributed: true}
}

func (op publishOp) Run(ctx context.Context, t runner.Target) (result.Step, error) {
	if t.DryRun {
		return result.Step{}, errNoDryRun
	}

	t.Policy.Compact = config.Compact{} // A result carries the policy with which it was planned.
	o, endProgress := compactOp{Verify: op.Verify}.options(t)
	defer endProgress()
	rep, err := distributed.Publish(ctx, o, t.Table, op.Results)
	return explained(t, rep, err)
}

// callerWorkers is the scheduler of a Go program, whose number of workers is unknown.
type callerWorkers func(context.Context, []distributed.Task) ([]distributed.TaskResult, error)

func (callerWorkers) Slots(context.Context) (int, error) { return compact.MaxRoundTasks, nil }

func (w callerWorkers) Run(ctx context.Context, tasks []distributed.Task) ([]distributed.TaskResult, error) {
	return w(ctx, tasks)
}
