package distributed

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"regexp"
	"time"

	"github.com/apache/iceberg-go/table"
	"github.com/twmb/avro"
	"github.com/twmb/avro/ocf"

	"compactor/internal/backoff"
	"compactor/internal/outcome"
	"compactor/internal/result"
	"compactor/internal/store"
	"compactor/internal/tableio"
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

// shardPollInterval is how often a shard checks for another shard's file.
const shardPollInterval = 2 * time.Second

// RunShard runs one shard. Shard 0 also plans and publishes.
func RunShard(ctx context.Context, o Options, tbl *table.Table, s Shard) (result.Step, error) {
	c := newCoordinator(o, result.StepCompact, tbl)
	c.session.Result.Distribution.ShardRun = s.Run
	return c.compaction.End(ctx, c.runShard(ctx, tbl, s))
}

func (c *coordinator) runShard(ctx context.Context, tbl *table.Table, s Shard) error {
	files := shardFiles{tbl, tbl.Location() + "/metadata/compactor-" + s.Run + "-"}

	// Shard 0 writes the plan once, so that every shard uses the same plan even after a restart.
	plan := shardPlan{Count: s.Count}
	if err := files.read(ctx, "tasks", &plan); s.Index == 0 && store.MayBeAbsent(err) {
		plan.Tasks, err = c.planTasks(ctx, tbl)
		if err == nil || errors.Is(err, outcome.ErrSkipped) { // An empty plan lets the other shards exit.
			err = errors.Join(err, files.write(ctx, "tasks", plan))
		}
		if err != nil {
			return err
		}
	} else if err := files.await(ctx, "tasks", &plan, time.Now().Add(s.Wait)); err != nil {
		return err
	}
	if plan.Count != s.Count {
		return fmt.Errorf("run %s was planned for %s, not %d: %w", s.Run, textfmt.Count(plan.Count, "shard"), s.Count, outcome.ErrSkipped)
	}
	tasks := plan.Tasks
	if len(tasks) == 0 {
		return c.runWithoutTasks(ctx)
	}

	// A restarted shard reuses the results that it has already written.
	var own []TaskResult
	if err := files.read(ctx, resultsName(s.Index), &own); store.MayBeAbsent(err) {
		var assigned []Task
		for i := s.Index; i < len(tasks); i += s.Count {
			assigned = append(assigned, tasks[i])
		}
		err := Work(ctx, c.opts, tbl, assigned, func(r TaskResult) error {
			own = append(own, r)
			return nil
		})
		if err == nil {
			err = files.write(ctx, resultsName(s.Index), own)
		}
		if err != nil {
			return err
		}
	} else if err != nil {
		return err
	}
	if s.Index > 0 {
		return c.summarizeShard(own, len(tasks))
	}

	others, err := c.awaitResults(ctx, files, s, tasks)
	if err != nil {
		return err
	}
	err = c.publish(ctx, tbl, append(own, others...))
	if final := err == nil || errors.Is(err, outcome.ErrPartial) || errors.Is(err, outcome.ErrSkipped); final {
		c.removeFileLists(ctx, tbl, tasks) // After other errors, restarted shards may need them.
	}
	return err
}

// awaitResults collects the other shards' results. The tasks of a shard that times out count as failed.
func (c *coordinator) awaitResults(ctx context.Context, files shardFiles, s Shard, tasks []Task) (all []TaskResult, err error) {
	deadline := time.Now().Add(s.Wait)
	for i := 1; i < s.Count; i++ {
		var others []TaskResult
		if err := files.await(ctx, resultsName(i), &others, deadline); err != nil {
			if ctx.Err() != nil {
				return nil, err
			}
			c.session.Log.Warn().Err(err).Int("shard", i).Msg("publishing without this shard")
			for n := i; n < len(tasks); n += s.Count {
				others = append(others, TaskResult{Task: tasks[n], Error: fmt.Sprintf("shard %d of %d: %v", i, s.Count, err)})
			}
		}
		all = append(all, others...)
	}
	return all, nil
}

// shardPlan is the plan that shard 0 writes for all shards.
type shardPlan struct {
	Count int    `json:"of"`
	Tasks []Task `json:"tasks"`
}

// summarizeShard completes the report of a shard that does not publish.
func (c *coordinator) summarizeShard(own []TaskResult, total int) error {
	failed := 0
	for _, r := range own {
		if r.Error != "" {
			failed++
		}
	}

	s := c.session
	s.Result.Groups = total
	s.Result.Distribution.ShardTasks = len(own)
	s.Result.Distribution.ShardFailures = failed
	if failed > 0 {
		return s.ConcludeWithError(result.ShardFinished, fmt.Errorf("%d of %s failed: %w", failed, textfmt.Count(len(own), "group"), outcome.ErrPartial))
	}
	return s.Conclude(outcome.Done, result.ShardFinished)
}

func resultsName(index int) string { return fmt.Sprintf("results-%d", index) }

// shardFiles reads and writes the files that shards exchange. Each is an Avro file containing one JSON
// string, because some object stores restrict the file types in a table's metadata directory. Orphan
// removal deletes them. Storage is reopened for each file, because credentials may expire in between.
type shardFiles struct {
	table  *table.Table
	prefix string
}

var stringSchema = avro.MustParse(`"string"`)

func (s shardFiles) path(name string) string { return s.prefix + name + ".avro" }

func (s shardFiles) write(ctx context.Context, name string, v any) error {
	files, err := tableio.Open(ctx, s.table)
	if err != nil {
		return err
	}

	var file bytes.Buffer
	payload, err := json.Marshal(v)
	if err == nil {
		err = encodeAvroString(&file, string(payload))
	}
	if err == nil {
		err = files.WriteFile(s.path(name), file.Bytes())
	}
	if err != nil {
		return fmt.Errorf("write %s: %w", s.path(name), err)
	}
	return nil
}

func encodeAvroString(w io.Writer, payload string) error {
	out, err := ocf.NewWriter(w, stringSchema, ocf.WithCodec(ocf.DeflateCodec(-1)))
	if err != nil {
		return err //nolint:wrapcheck // The caller adds the path.
	}
	return errors.Join(out.Encode(&payload), out.Close())
}

func (s shardFiles) read(ctx context.Context, name string, into any) error {
	files, err := tableio.Open(ctx, s.table)
	if err != nil {
		return err
	}
	f, err := files.Open(s.path(name))
	if err != nil {
		return fmt.Errorf("read: %w", err) // The error includes the path.
	}

	var payload string
	in, err := ocf.NewReader(f)
	if err == nil {
		err = errors.Join(in.Decode(&payload), in.Close())
	}
	if err == nil {
		err = json.Unmarshal([]byte(payload), into)
	}
	if err = errors.Join(err, f.Close()); err != nil {
		return fmt.Errorf("read %s: %w", s.path(name), err)
	}
	return nil
}

// await polls until it can read a file from another shard, or until the deadline.
func (s shardFiles) await(ctx context.Context, name string, into any, deadline time.Time) error {
	for {
		err := s.read(ctx, name, into)
		if !store.MayBeAbsent(err) {
			return err
		}
		if time.Now().After(deadline) {
			return fmt.Errorf("timed out waiting for another shard: %w", err)
		}
		if err := backoff.Wait(ctx, shardPollInterval); err != nil {
			return fmt.Errorf("wait for %s: %w", s.path(name), err)
		}
	}
}
