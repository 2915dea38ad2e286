package steptest

import (
	"context"
	"time"

	"github.com/apache/iceberg-go/table"
	"github.com/rs/zerolog"

	"compactor/internal/commit"
	"compactor/internal/engine"
	"compactor/internal/gc"
	"compactor/internal/ownership"
	"compactor/internal/report"
	"compactor/internal/result"
	"compactor/internal/step/compact"
	"compactor/internal/step/distributed"
	"compactor/internal/step/expire"
	"compactor/internal/step/manifests"
	"compactor/internal/step/orphans"
	"compactor/internal/step/repair"
	"compactor/internal/step/statistics"
	"compactor/internal/tablename"
)

// Steps runs steps with one configuration, and explains their results as the command does. A test may
// change the fields between steps.
type Steps struct {
	commit.Config

	Rewriter compact.Rewriter
}

// NewSteps returns steps that do not log, and wait only briefly for the outcome of a commit.
func NewSteps(cat commit.Catalog, claimer commit.Claimer, runID string) *Steps {
	return &Steps{
		Config: commit.Config{
			Catalog: cat, Claimer: claimer, Version: "test", RunID: runID, Log: zerolog.Nop(),
			ResolveTimeout: time.Second, Ownership: ownership.Options{CommitWait: time.Millisecond},
		},
		Rewriter: engine.New(engine.Options{}),
	}
}

// Compact calls compact.Run.
func (s *Steps) Compact(ctx context.Context, tbl *table.Table, o compact.Options) (result.Step, error) {
	rep, err := compact.Run(ctx, s.Config, s.Rewriter, tbl, o)
	return explain(tbl, rep, err)
}

// Expire calls expire.Run.
func (s *Steps) Expire(ctx context.Context, tbl *table.Table, o expire.Options) (result.Step, error) {
	rep, err := expire.Run(ctx, s.Config, tbl, o)
	return explain(tbl, rep, err)
}

// Orphans calls orphans.Run.
func (s *Steps) Orphans(ctx context.Context, tbl *table.Table, o gc.OrphanOptions) (result.Step, error) {
	rep, err := orphans.Run(ctx, s.Config, tbl, o)
	return explain(tbl, rep, err)
}

// RewriteManifests calls manifests.Run.
func (s *Steps) RewriteManifests(ctx context.Context, tbl *table.Table, o manifests.Options) (result.Step, error) {
	rep, err := manifests.Run(ctx, s.Config, tbl, o)
	return explain(tbl, rep, err)
}

// Statistics calls statistics.Run.
func (s *Steps) Statistics(ctx context.Context, tbl *table.Table, o statistics.Options) (result.Step, error) {
	rep, err := statistics.Run(ctx, s.Config, tbl, o)
	return explain(tbl, rep, err)
}

// Repair calls repair.Run.
func (s *Steps) Repair(ctx context.Context, tbl *table.Table, o repair.Options) (result.Step, error) {
	rep, err := repair.Run(ctx, s.Config, tbl, o)
	return explain(tbl, rep, err)
}

// Publish calls distributed.Publish.
func (s *Steps) Publish(ctx context.Context, tbl *table.Table, results []distributed.TaskResult) (result.Step, error) {
	rep, err := distributed.Publish(ctx, s.distributedOptions(compact.Options{}), tbl, results)
	return explain(tbl, rep, err)
}

// CompactRemote calls distributed.Remote.
func (s *Steps) CompactRemote(ctx context.Context, tbl *table.Table, o compact.Options,
	work func(context.Context, []distributed.Task) ([]distributed.TaskResult, error),
) (result.Step, error) {
	rep, err := distributed.Remote(ctx, s.distributedOptions(o), tbl, work)
	return explain(tbl, rep, err)
}

// CompactShard calls distributed.RunShard.
func (s *Steps) CompactShard(ctx context.Context, tbl *table.Table, o compact.Options, shard distributed.Shard) (result.Step, error) {
	rep, err := distributed.RunShard(ctx, s.distributedOptions(o), tbl, shard)
	return explain(tbl, rep, err)
}

// Tasks calls distributed.Tasks.
func (s *Steps) Tasks(ctx context.Context, tbl *table.Table, o compact.Options) ([]distributed.Task, error) {
	tasks, rep, err := distributed.Tasks(ctx, s.distributedOptions(o), tbl)
	if rep.Status != "" {
		_, err = explain(tbl, rep, err)
	}
	return tasks, err
}

// Work calls distributed.Work.
func (s *Steps) Work(ctx context.Context, tbl *table.Table, tasks []distributed.Task, done func(distributed.TaskResult) error) error {
	return distributed.Work(ctx, s.distributedOptions(compact.Options{}), tbl, tasks, done)
}

func (s *Steps) distributedOptions(o compact.Options) distributed.Options {
	return distributed.Options{Commit: s.Config, Rewriter: s.Rewriter, Compact: o}
}

func explain(tbl *table.Table, rep result.Step, err error) (result.Step, error) {
	err = report.Explain(&rep, tablename.Of(tbl), err)
	return rep, err
}
