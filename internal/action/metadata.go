package action

import (
	"context"

	"compactor/internal/config"
	"compactor/internal/planner"
	"compactor/internal/result"
	"compactor/internal/runner"
	"compactor/internal/step/manifests"
	"compactor/internal/step/statistics"
)

// Manifests returns the step that merges manifests.
func Manifests() runner.Step {
	return runner.Step{
		Name:          result.StepManifests,
		Enabled:       func(p *config.Policy) *bool { return &p.Manifests.Enabled },
		FollowsBranch: true,
		Recurrence:    manifestsRecurrence,
		Run: func(ctx context.Context, t runner.Target) (result.Step, error) {
			if rep, err := checkColumnFlags(t, result.StepManifests); err != nil {
				return rep, err
			}

			p := t.Policy.Manifests
			o := manifests.Options{TargetSize: int64(p.TargetSize), Where: p.Where, Memory: t.Memory, DryRun: t.DryRun, Cold: t.ColdManifests()}
			o.SmallFileBytes = planner.SmallFileSize(int64(t.Policy.Compact.MinFileSize), int64(t.Policy.Compact.TargetFileSize))
			rep, err := manifests.Run(ctx, rewriteConfig(t), t.Table, runner.Hooked(t.Runner, o))
			return explained(t, rep, err)
		},
	}
}

// Statistics returns the step that computes statistics. noPartitions overrides the policy.
func Statistics(noPartitions bool) runner.Step {
	return runner.Step{
		Name:       result.StepStatistics,
		Enabled:    func(p *config.Policy) *bool { return &p.Statistics.Enabled },
		Recurrence: statisticsRecurrence,
		Run: func(ctx context.Context, t runner.Target) (result.Step, error) {
			if rep, err := checkColumnFlags(t, result.StepStatistics); err != nil {
				return rep, err
			}

			t.IgnoreDeadline = true
			rep, err := statistics.Run(ctx, commitConfig(t), t.Table, statistics.Options{
				Columns:      t.Policy.Statistics.Columns,
				NoPartitions: noPartitions || !t.Policy.Statistics.Partitions,
				Memory:       t.Memory,
				DryRun:       t.DryRun,
				Progress:     func(done, total int) { t.Task.SetFiles("reading", done, total) },
			})
			return explained(t, rep, err)
		},
	}
}
