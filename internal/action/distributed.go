package action

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/config"
	"compactor/internal/outcome"
	"compactor/internal/result"
	"compactor/internal/runner"
	"compactor/internal/step/compact"
	"compactor/internal/step/distributed"
)

// errNoDryRun rejects a dry run of a stage that exists only to write.
var errNoDryRun = outcome.Usagef("tasks, work and publish have no dry run; use a dry run of compact")

// Tasks plans a table as Compact does, and returns one task per group. It logs skipped files and, if there are no
// tasks, the reason.
func Tasks(ctx context.Context, r *runner.Runner, ident table.Identifier, request CompactRequest) ([]distributed.Task, error) {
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
	if rep, disabled := t.Disabled(runner.Step{Name: result.StepCompact}); disabled {
		t.Log.Info().Str("table", t.Name).Str("reason", rep.Reason).Msg("no tasks")
		return nil, nil
	}
	if err := t.ValidateProperties(result.StepCompact); err != nil {
		return nil, err
	}
	if t, err = t.OnBranch(t.Policy.Branch); err != nil {
		return nil, fmt.Errorf("%s: %w", t.Name, err)
	}

	o, endProgress := request.options(t)
	defer endProgress()
	tasks, rep, err := distributed.Tasks(ctx, o, t.Table)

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

// Work rewrites the groups of tasks, and passes each result to done.
func Work(ctx context.Context, r *runner.Runner, tasks []distributed.Task, done func(distributed.TaskResult) error) error {
	if r.DryRun {
		return errNoDryRun
	}
	r.Budget.Divide(1, r.Log)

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
		o, endProgress := CompactRequest{}.options(t)
		err = distributed.Work(ctx, o, t.Table, tasks[:n], done)
		endProgress()
		if err != nil {
			return err
		}
		tasks = tasks[n:]
	}
	return nil
}

// Publish returns the step that commits the results of Work.
func Publish(results []distributed.TaskResult, verify bool) runner.Step {
	return runner.Step{
		Name:        result.StepPublish,
		Distributed: true,
		Run: func(ctx context.Context, t runner.Target) (result.Step, error) {
			if t.DryRun {
				return result.Step{}, errNoDryRun
			}

			t.Policy.Compact = config.Compact{} // A result carries the policy with which it was planned.
			o, endProgress := CompactRequest{Verify: verify}.options(t)
			defer endProgress()
			rep, err := distributed.Publish(ctx, o, t.Table, results)
			return explained(t, rep, err)
		},
	}
}

// callerWorkers is the scheduler of a Go program, whose number of workers is unknown.
type callerWorkers func(context.Context, []distributed.Task) ([]distributed.TaskResult, error)

func (callerWorkers) Slots(context.Context) (int, error) { return compact.MaxRoundTasks, nil }

func (run callerWorkers) Run(ctx context.Context, tasks []distributed.Task) ([]distributed.TaskResult, error) {
	return run(ctx, tasks)
}
