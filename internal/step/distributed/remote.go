package distributed

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/engine"
	"compactor/internal/gc"
	"compactor/internal/planner"
	"compactor/internal/result"
)

const (
	// publishMargin is the time that a round reserves for committing the workers' output files. The wait for the
	// workers ends this long before those files are old enough for orphan removal to delete them.
	publishMargin = time.Hour
	// maxOvertime is how long after the run's deadline compactor still waits for the workers of a round.
	maxOvertime = time.Minute
)

var (
	errRoundTimeout = errors.New("the workers did not finish in time; check them, raise --max-duration or lower --max-file-group-size")
	errNoResult     = errors.New("no result was returned: the worker timed out or was killed, possibly for running out of memory")
	// errReassign is returned by Scheduler.Run to say that the tasks without a result have not failed. Their file
	// groups are scheduled again in a later round.
	errReassign = errors.New("tasks have to be reassigned")
)

// Scheduler runs the tasks of each round in other processes, such as Spark executors or shards, which call Work.
type Scheduler interface {
	// Slots returns how many tasks the next round can run concurrently.
	Slots(ctx context.Context) (int, error)
	// Run runs the tasks of a round and waits for their results. Even together with an error, it returns the results
	// that it has received.
	Run(ctx context.Context, tasks []Task) ([]TaskResult, error)
}

// Remote compacts a table like compact.Run, except that scheduler has other processes rewrite the file groups of each
// round. This process plans and commits.
func Remote(ctx context.Context, o Options, tbl *table.Table, scheduler Scheduler) (result.Step, error) {
	c := newCoordinator(o, result.StepCompact, tbl)
	return c.compaction.End(ctx, c.compaction.RunOn(ctx, tbl, remoteWorkers{c, scheduler, o.Compact.TimeLeft}))
}

// remoteWorkers adapts a Scheduler to compact.Workers: it turns file groups into tasks, and checks their results.
type remoteWorkers struct {
	coordinator *coordinator
	scheduler   Scheduler
	// timeLeft returns the time until the run's deadline. It is nil if a round may finish regardless of the deadline,
	// as with shards, whose heartbeats show that they are still working.
	timeLeft func() time.Duration
}

// roundContext returns the context for one wait for the workers. The context ends shortly after the run's deadline, if
// that applies, and always before the workers' files are old enough for orphan removal. After such a timeout, its cause
// is errRoundTimeout.
func (w remoteWorkers) roundContext(ctx context.Context) (context.Context, context.CancelFunc) {
	limit := gc.MinOrphanAge - publishMargin
	if w.timeLeft != nil {
		limit = min(limit, w.timeLeft()+maxOvertime)
	}
	return context.WithTimeoutCause(ctx, limit, errRoundTimeout)
}

func (w remoteWorkers) Slots(ctx context.Context) (int, error) {
	ctx, cancel := w.roundContext(ctx)
	defer cancel()
	return w.scheduler.Slots(ctx)
}

// Rewrite has the scheduler run one task per file group, and returns the checked results. If the time runs out or the
// scheduler returns errReassign, a group without a result is omitted, and remains for a later round. Otherwise such a
// group is returned as failed. If there are no results at all, a timeout or the scheduler's error is returned as the
// error.
func (w remoteWorkers) Rewrite(ctx context.Context, tbl *table.Table, groups []planner.Group) ([]engine.Result, error) {
	c := w.coordinator
	tasks, err := c.newTasks(ctx, tbl, groups)
	defer c.removeFileLists(ctx, tbl, tasks)
	if err != nil {
		return nil, err
	}

	// Run the tasks, and decide what it means if results are missing.
	limited, cancel := w.roundContext(ctx)
	defer cancel()
	results, runErr := w.scheduler.Run(limited, tasks)
	timedOut := limited.Err() != nil
	switch {
	case ctx.Err() != nil:
		return nil, context.Cause(ctx)
	case len(results) == 0 && timedOut && c.compaction.Tally.Commits() > 0: // After progress, the rest is deferred.
		return nil, cmp.Or(c.opts.Commit.BeforeRound(), errRoundTimeout)
	case len(results) == 0 && timedOut:
		return nil, errRoundTimeout
	case len(results) == 0 && runErr != nil:
		return nil, runErr
	case !timedOut && !errors.Is(runErr, errReassign):
		for _, t := range tasks { // The failure takes effect only for a task that has no real result.
			results = append(results, TaskResult{Task: t, Error: cmp.Or(runErr, errNoResult).Error()})
		}
	}

	// Check the results against the groups that this process has planned.
	if results, err = selectResults(results, tasks[0]); err != nil {
		return nil, err
	}
	loaded, unknown, err := c.loadResults(ctx, tbl, groups, results)
	if err == nil && len(unknown) > 0 {
		return nil, unknown[0].mismatchError()
	}
	return loaded, err
}
