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

// Shard identifies one process of a sharded compaction.
type Shard struct {
	// Run is the ID of the compaction. It is the same for all its shards, and must never be reused.
	Run string
	// Index is the number of this shard, from 0, and Count is the number of shards. Shard 0 also plans and commits.
	Index, Count int
	// Wait is how long the other shards wait for shard 0 to start the next round. 0 means one hour.
	Wait time.Duration
}

var runIDPattern = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9._-]*$`)

// Validate returns an error that wraps ErrUsage if Index is not between 0 and Count-1, if Run is not a plain ID that
// can be part of a file name, or if Wait is negative.
func (s Shard) Validate() error {
	switch {
	case s.Index < 0 || s.Index >= s.Count:
		return outcome.Usagef(`--shard "%d/%d": expected I/N, such as 0/4 to 3/4 for four processes`, s.Index, s.Count)
	case !runIDPattern.MatchString(s.Run):
		return outcome.Usagef("--shard-run-id %q: use letters, digits, '.', '_' and '-', and the same ID for all shards", s.Run)
	case s.Wait < 0:
		return outcome.Usagef("--shard-timeout %s: must not be negative", s.Wait)
	}
	return nil
}

const (
	// DefaultShardWait is how long the other shards wait for shard 0 to start the next round if Shard.Wait is zero.
	DefaultShardWait = time.Hour
	// shardPollInterval is how often a shard reads another shard's file.
	shardPollInterval = 500 * time.Millisecond
	// maxShardSilence is the longest that shard 0 waits for another shard's next heartbeat before it continues without
	// that shard.
	maxShardSilence = 20 * time.Second
	// heartbeatsPerSilence is how many heartbeats a working shard sends within the time that shard 0 waits for one.
	heartbeatsPerSilence = 4
)

// silence returns how long shard 0 waits for a heartbeat before it continues without the silent shard. It is at most
// half of s.Wait, the time for which the other shards wait for shard 0, so that the healthy shards do not give up on
// shard 0 while shard 0 waits for a dead shard.
func (s Shard) silence() time.Duration { return min(maxShardSilence, s.Wait/2) }

// shardRound is the content of the file through which shard 0 assigns tasks to the shards. Shard 0 overwrites the file
// at the start of every round, and once more to announce that the compaction has ended.
type shardRound struct {
	// ID identifies the round, so that a shard's status can refer to it. It is unique even if shard 0 is restarted, and
	// empty once Ended is set.
	ID               string
	Tasks            map[int][]Task // by shard index
	Total            int            // number of tasks of all shards
	Ended, Succeeded bool           // whether the compaction is over, and whether it ended without an error
}

// shardStatus is the content of the file through which a shard other than shard 0 reports its progress. Each shard has
// its own file, and overwrites it with every heartbeat. A shard responds to every round, even if it has no tasks, which
// shows shard 0 that it is alive.
type shardStatus struct {
	Round string // the shardRound.ID that this status responds to
	// Heartbeat is a timestamp that the shard keeps updating to show that it is alive. Only its changes matter, so
	// clocks need not agree.
	Heartbeat int64
	Results   []TaskResult // of the round's tasks that have finished so far
	Done      bool         // the shard has finished its work for this round
	Exited    bool         // the shard will not respond to another round
}

// shardProcess is the state of this process as one shard of a compaction. In shard 0, it is also the Scheduler that
// divides the tasks among the shards.
type shardProcess struct {
	coordinator *coordinator
	shard       Shard
	files       shardFiles

	round    shardRound  // the latest round that this shard has written or read
	status   shardStatus // this shard's latest status; unused in shard 0
	isAbsent []bool      // by shard index: the shard has stopped responding, so shard 0 assigns it no tasks
}

// RunShard takes part in a sharded compaction as shard s, and returns when that shard has no more to do. Every shard
// rewrites the file groups that are assigned to it. Shard 0 also plans, assigns the groups and commits.
func RunShard(ctx context.Context, o Options, tbl *table.Table, s Shard) (result.Step, error) {
	s.Wait = cmp.Or(s.Wait, DefaultShardWait)
	c := newCoordinator(o, result.StepCompact, tbl)
	c.committer.Result.Distribution.ShardRun = s.Run
	files := shardFiles{tbl, tbl.Location() + "/metadata/compactor-" + s.Run + "-"}
	p := &shardProcess{coordinator: c, shard: s, files: files, isAbsent: make([]bool, s.Count)}
	if s.Index == 0 {
		return c.compaction.End(ctx, p.lead(ctx, tbl))
	}
	return c.compaction.End(ctx, p.follow(ctx))
}

// lead is the main function of shard 0. It compacts the table with the help of the other shards, and then tells them to
// exit. If ctx is canceled, it does not tell them, so that they wait for shard 0 to be restarted. If a compaction with
// the same run ID has already succeeded, lead does nothing.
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

// Slots returns how many tasks the responsive shards can run concurrently, assuming that each has shard 0's
// parallelism. A shard that had stopped responding counts again, and gets tasks again, once it has reported the latest
// round as done.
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

// Run runs one round in shard 0. It assigns the tasks to the responsive shards in turn, runs its own share, and
// collects the results of the other shards. It always returns an error: shard 0's own failure, or else errReassign, so
// that the tasks of a shard that has stopped responding are assigned again instead of failing.
//
// For example, with four shards of which shard 2 has stopped responding, seven tasks are divided as follows:
//
//	shard  0        1     2     3
//	tasks  1, 4, 7  2, 5  none  3, 6
//
// Suppose that shard 3 reports the result of task 3 and is then killed. After 20 seconds without a heartbeat (by
// default), Run marks it as absent and returns six results. The file group of task 6 remains for a later round, which
// only shards 0 and 1 share, unless an absent shard has responded by then.
func (p *shardProcess) Run(ctx context.Context, tasks []Task) ([]TaskResult, error) {
	// Announce the assignment. The loop ends, because shard 0 is never absent.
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

	// Watch the other shards while running this shard's tasks.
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

	// The results that a shard reported before it stopped responding are still used.
	rep := &p.coordinator.committer.Result
	for i, err := range errs {
		if err != nil {
			p.isAbsent[i] = true
			rep.Notes = append(rep.Notes, fmt.Sprintf("continued without shard %d of %d: %v", i, p.shard.Count, err))
		}
	}
	return slices.Concat(results...), cmp.Or(ownErr, errReassign)
}

// awaitResults waits until the shard with the given index has finished the current round, and returns its results. If
// the shard exits or its heartbeats stop, awaitResults returns an error together with the results reported until then.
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

// work runs the tasks that the current round assigns to this shard, and calls done with each result. Once ctx has
// ended, it no longer calls done, so that an interrupted task does not count as failed.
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

// follow is the main function of every shard except shard 0. It waits for shard 0 to announce a round, runs its tasks
// of that round, and repeats that until shard 0 has ended or this run's deadline has passed. It fails if shard 0
// announces nothing for Shard.Wait.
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

	// Tell shard 0 not to wait for this shard. Shard 0 may still be running, because it may have started later and then
	// has a later deadline.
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

// respond runs this shard's tasks of the current round. While they run, it regularly writes the shard's status file,
// which is both a heartbeat and the results so far. If shard 0 has started another round or ended without waiting for
// this shard, respond cancels the remaining tasks and returns nil.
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

	// Write the status at every heartbeat, and once more when the work is done. A result waits for the next of those
	// writes.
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
