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
	// publishMargin is the time reserved for the commit before outputs could be removed as orphans.
	publishMargin = time.Hour
	// maxOvertime is how long after the deadline the workers may finish a round.
	maxOvertime = time.Minute
)

var (
	errRoundTimeout = errors.New("the workers did not finish in time; check them, raise --max-duration or lower --max-file-group-size")
	errNoResult     = errors.New("no result was returned: the worker timed out or was killed, possibly for running out of memory")
	// errReassign is returned by a Scheduler that wants the tasks without a result again in a later round.
	errReassign = errors.New("tasks have to be reassigned")
)

// Scheduler has other processes call Work.
type Scheduler interface {
	// Slots returns how many tasks the next round can run concurrently.
	Slots(ctx context.Context) (int, error)
	// Run runs the tasks of a round. It returns the results that it has even if it fails.
	Run(ctx context.Context, tasks []Task) ([]TaskResult, error)
}

// Remote is compact.Run with a scheduler that rewrites the groups of each round.
func Remote(ctx context.Context, o Options, tbl *table.Table, scheduler Scheduler) (result.Step, error) {
	c := newCoordinator(o, result.StepCompact, tbl)
	return c.compaction.End(ctx, c.compaction.RunOn(ctx, tbl, remoteWorkers{c, scheduler, o.Compact.TimeLeft}))
}

// remoteWorkers implements compact.Workers.
type remoteWorkers struct {
	coordinator *coordinator
	scheduler   Scheduler
	// timeLeft is nil if a round may finish regardless of the deadline, as with shards, whose heartbeats show progress.
	timeLeft func() time.Duration
}

// roundContext limits a wait for workers.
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

func (w remoteWorkers) Rewrite(ctx context.Context, tbl *table.Table, groups []planner.Group) ([]engine.Result, error) {
	c := w.coordinator
	tasks, err := c.newTasks(ctx, tbl, groups)
	defer c.removeFileLists(ctx, tbl, tasks)
	if err != nil {
		return nil, err
	}

	limited, cancel := w.roundContext(ctx)
	defer cancel()
	results, runErr := w.scheduler.Run(limited, tasks)
	timedOut := limited.Err() != nil
	switch {
	case ctx.Err() != nil:
		return nil, context.Cause(ctx)
	case len(results) == 0 && timedOut && c.compaction.Tally.Commits() > 0: // A run that made progress is only deferred.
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

	if results, err = selectResults(results, tasks[0]); err != nil {
		return nil, err
	}
	loaded, unknown, err := c.loadResults(ctx, tbl, groups, results)
	if err == nil && len(unknown) > 0 {
		return nil, unknown[0].mismatchError()
	}
	return loaded, err
}
