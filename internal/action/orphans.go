package action

import (
	"context"
	"time"

	"compactor/internal/config"
	"compactor/internal/gc"
	"compactor/internal/result"
	"compactor/internal/runner"
	"compactor/internal/step/orphans"
)

// Orphans returns the step that removes orphan files. It uses the fields of request that removeOrphans does not
// set. age, if not nil, replaces the policy's minimum age, and may be lower than a policy permits.
func Orphans(request gc.OrphanOptions, age *time.Duration) runner.Step {
	return runner.Step{
		Name:       result.StepOrphans,
		Enabled:    func(p *config.Policy) *bool { return &p.Orphans.Enabled },
		Precheck:   runner.ListsFiles,
		Recurrence: orphansRecurrence,
		Run: func(ctx context.Context, t runner.Target) (result.Step, error) {
			if age != nil {
				t.Policy.Orphans.OlderThan = config.Duration(*age)
			}
			rep, err := removeOrphans(ctx, t, request)
			rep.Notes = append(rep.Notes, t.ShortenedRetention(result.StepOrphans)...)
			return rep, err
		},
	}
}

func removeOrphans(ctx context.Context, t runner.Target, o gc.OrphanOptions) (result.Step, error) {
	p := t.Policy.Orphans
	o.OlderThan = time.Duration(p.OlderThan)
	o.MaxRatio = p.MaxRatio
	o.TrashDroppedTables = p.TrashDroppedTables
	o.StreamMaxAge = streamMaxAge(t.Policy)
	o.DeleteOptions = deleteOptions(t)
	o.DryRun = t.DryRun
	o.MetadataOnly = t.ManifestsOnly
	for _, earlier := range t.Earlier {
		if earlier.Expire != nil {
			o.Expiring = earlier.Expire.Files.Unreferenced
		}
	}

	rep, err := orphans.Run(ctx, commitConfig(t), t.Table, runner.Hooked(t.Runner, o))
	return explained(t, rep, err)
}
