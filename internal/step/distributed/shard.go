package distributed

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"sync"
	"time"

	"github.com/apache/iceberg-go/table"
	"github.com/google/uuid"
	"golang.org/x/sync/errgroup"

	"compactor/internal/outcome"
	"compactor/internal/result"
	"compactor/internal/store"
	"compactor/internal/textfmt"
)

// Shard identifies one process of a sharded compaction. maintenance.Shard describes the fields.
type Shard struct {
	Run          string
	Index, Count int
	Wait         time.Duration
}

var runIDPattern = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9._-]*$`)

// Validate returns an error that wraps ErrUsage if the shard does not exist, or its run ID cannot be part of a path.
func (s Shard) Validate() error {
	switch {
	case s.Index < 0 || s.Index >= s.Count:
		return outcome.Usagef(`--shard "%d/%d": expected I/N, such as 0/4 to 3/4 for four processes`, s.Index, s.Count)
	case !runIDPattern.MatchString(s.Run):
		return outcome.Usagef("--shard-run-id %q: use letters, digits, '.', '_' and '-', and the same ID for all shards", s.Run)
	}
	return nil
}

const (
	// shardPollInterval is how often a shard reads another shard's file.
	shardPollInterval = 500 * time.Millisecond
	// maxShardSilence is how long a round waits for a shard that sends no heartbeat.
	maxShardSilence      = 20 * time.Second
	heartbeatsPerSilence = 4
)

// silence is shorter than Wait, so that the other shards outlast the wait for a dead shard.
func (s Shard) silence() time.Duration { return min(maxShardSilence, s.Wait/2) }

// shardRound is the file that shard 0 replaces for every round, and when it ends.
type shardRound struct {
	ID               string         // unique, even if shard 0 is restarted
	Tasks            map[int][]Task // by shard
	Total            int
	Ended, Succeeded bool
}

// shardStatus is the file with which another shard responds to every round, even if it has no tasks.
type shardStatus struct {
	Round     string
	Heartbeat int64 // only its changes matter, so clocks need not agree
	Results   []TaskResult
	Done      bool
	Exited    bool // the shard will not respond to another round
}

// shardProcess is a running shard. Shard 0 uses it as its Scheduler.
type shardProcess struct {
	coordinator *coordinator
	shard       Shard
	files       shardFiles

	round    shardRound  // the latest
	status   shardStatus // of this shard
	isAbsent []bool      // by shard
}

// RunShard runs one shard. Shard 0 also plans and commits.
func RunShard(ctx context.Context, o Options, tbl *table.Table, s Shard) (result.Step, error) {
	c := newCoordinator(o, result.StepCompact, tbl)
	c.committer.Result.Distribution.ShardRun = s.Run
	files := shardFiles{tbl, tbl.Location() + "/metadata/compactor-" + s.Run + "-"}
	p := &shardProcess{coordinator: c, shard: s, files: files, isAbsent: make([]bool, s.Count)}
	if s.Index == 0 {
		return c.compaction.End(ctx, p.lead(ctx, tbl))
	}
	return c.compaction.End(ctx, p.follow(ctx))
}

// lead compacts the table. If it is interrupted, the other shards wait for its restart.
func (p *shardProcess) lead(ctx context.Context, tbl *table.Table) error {
	c := p.coordinator
	if err := p.files.read(ctx, roundName, &p.round); err != nil && !store.MayBeAbsent(err) {
		return err
	}
	if p.round.Succeeded {
		return c.committer.Conclude(outcome.NothingToDo, result.AlreadyPublished)
	}

	err := c.compaction.RunOn(ctx, tbl, remoteWorkers{coordinator: c, scheduler: p})
	if ctx.Err() != nil {
		return err
	}
	if err := p.files.write(ctx, roundName, shardRound{Ended: true, Succeeded: err == nil}); err != nil {
		c.committer.Log.Warn().Err(err).Msg("cannot tell the other shards to exit")
	}
	return err
}

// Slots also readmits the absent shards that have responded to the latest round.
func (p *shardProcess) Slots(ctx context.Context) (slots int, _ error) {
	for i := range p.isAbsent {
		var status shardStatus
		if p.isAbsent[i] && p.files.read(ctx, resultsName(i), &status) == nil {
			p.isAbsent[i] = status.Round != p.round.ID || !status.Done
		}
		if !p.isAbsent[i] {
			slots += max(1, p.coordinator.opts.Compact.Parallel)
		}
	}
	return slots, nil
}

// Run deals the tasks to the shards that are present, starting with shard 0.
func (p *shardProcess) Run(ctx context.Context, tasks []Task) ([]TaskResult, error) {
	p.round = shardRound{ID: uuid.NewString(), Tasks: map[int][]Task{}, Total: len(tasks)}
	for i := 0; len(tasks) > 0; i = (i + 1) % p.shard.Count {
		if !p.isAbsent[i] {
			p.round.Tasks[i] = append(p.round.Tasks[i], tasks[0])
			tasks = tasks[1:]
		}
	}
	if err := p.files.write(ctx, roundName, p.round); err != nil {
		return nil, err
	}

	results := make([][]TaskResult, p.shard.Count)
	errs := make([]error, p.shard.Count)
	var others sync.WaitGroup
	for i := range p.round.Tasks {
		if i > 0 {
			others.Go(func() { results[i], errs[i] = p.awaitResults(ctx, i) })
		}
	}
	ownErr := p.work(ctx, func(r TaskResult) { results[0] = append(results[0], r) })
	others.Wait()

	rep := &p.coordinator.committer.Result
	for i, err := range errs {
		if err != nil {
			p.isAbsent[i] = true
			rep.Notes = append(rep.Notes, fmt.Sprintf("continued without shard %d of %d: %v", i, p.shard.Count, err))
		}
	}
	return slices.Concat(results...), cmp.Or(ownErr, errReassign)
}

// awaitResults returns the results that a shard has reported when it is done or its heartbeats stop.
func (p *shardProcess) awaitResults(ctx context.Context, index int) ([]TaskResult, error) {
	var latest shardStatus
	for !latest.Done {
		status, err := await(ctx, p.files, resultsName(index), p.shard.silence(), func(s shardStatus) bool {
			return s.Exited || (s.Round == p.round.ID && s.Heartbeat != latest.Heartbeat)
		})
		if err != nil {
			return latest.Results, err
		}
		if status.Exited && (status.Round != p.round.ID || !status.Done) {
			return latest.Results, errors.New("it has exited")
		}
		latest = status
	}
	return latest.Results, nil
}

// work runs this shard's tasks of the round. A task that is interrupted has no result.
func (p *shardProcess) work(ctx context.Context, done func(TaskResult)) error {
	current, err := p.coordinator.committer.Reload(ctx)
	if err != nil {
		return err
	}
	return Work(ctx, p.coordinator.opts, current, p.round.Tasks[p.shard.Index], func(r TaskResult) error {
		if ctx.Err() == nil {
			done(r)
		}
		return nil
	})
}

// follow responds to rounds until shard 0 has ended or the deadline has passed.
func (p *shardProcess) follow(ctx context.Context) error {
	committer := p.coordinator.committer
	isNew := func(r shardRound) bool { return r.ID != "" && r.ID != p.round.ID }
	for {
		next, err := await(ctx, p.files, roundName, p.shard.Wait, func(r shardRound) bool {
			return isNew(r) || r.Ended || committer.Config().BeforeRound() != nil
		})
		if err != nil {
			return fmt.Errorf("wait for shard 0: %w", err)
		}
		if !isNew(next) {
			break
		}

		p.round = next
		committer.Result.Groups += next.Total
		if err := p.respond(ctx); err != nil {
			return err
		}
	}

	// Shard 0 may have started later, and then has a later deadline.
	p.status.Exited = true
	if err := p.files.write(ctx, resultsName(p.shard.Index), p.status); err != nil {
		return err
	}

	switch d := committer.Result.Distribution; {
	case d.ShardTasks == 0:
		return committer.Conclude(outcome.NothingToDo, result.NoTasks)
	case d.ShardFailures > 0:
		return committer.ConcludeWithError(result.ShardFinished, fmt.Errorf("%d of %s failed: %w", d.ShardFailures, textfmt.Count(d.ShardTasks, "group"), outcome.ErrPartial))
	}
	return committer.Conclude(outcome.Done, result.ShardFinished)
}

// respond runs the tasks of a round and sends heartbeats. It stops if shard 0 has continued without this shard.
func (p *shardProcess) respond(ctx context.Context) error {
	var working errgroup.Group
	defer working.Wait() //nolint:errcheck // The work is canceled, or its error has been returned.
	roundCtx, cancel := context.WithCancel(ctx)
	defer cancel()
	results := make(chan TaskResult, len(p.round.Tasks[p.shard.Index]))
	working.Go(func() error {
		defer close(results)
		return p.work(roundCtx, func(r TaskResult) { results <- r })
	})

	counts := &p.coordinator.committer.Result.Distribution
	heartbeats := time.Tick(p.shard.silence() / heartbeatsPerSilence)
	p.status = shardStatus{Round: p.round.ID}
	for !p.status.Done {
		select {
		case r, ok := <-results:
			p.status.Done = !ok
			if ok {
				p.status.Results = append(p.status.Results, r)
				counts.ShardTasks++
				counts.ShardFailures += min(1, len(r.Error))
				continue
			}
		case <-heartbeats:
			var current shardRound
			if p.files.read(ctx, roundName, &current) == nil && current.ID != p.round.ID {
				return nil
			}
		}

		p.status.Heartbeat = time.Now().UnixNano()
		if err := p.files.write(ctx, resultsName(p.shard.Index), p.status); err != nil {
			return err
		}
	}
	return working.Wait() //nolint:wrapcheck // The error comes from work.
}
