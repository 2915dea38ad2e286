package main

import (
	"context"

	"github.com/urfave/cli/v2"

	"compactor/internal/config"
	"compactor/internal/result"
	"compactor/internal/runner"
	"compactor/pkg/maintenance"
)

func manifestsCommand(env environment) *cli.Command {
	return tableCommand(env, &cli.Command{
		Name:    "manifests",
		Aliases: []string{"rewrite-manifests"},
		Flags:   append(buildFlags(manifestsKeyFlags(), "Manifests:"), dryRunFlag()),
	}, manifestsStep())
}

func manifestsStep() stepKind {
	return stepKind{
		Step: runner.Step{
			Name: result.StepManifests, FollowsBranch: true,
			Enabled: func(p *config.Policy) *bool { return &p.Manifests.Enabled },
		},
		keyFlags: manifestsKeyFlags, parse: parseManifests,
	}
}

func parseManifests(*cli.Context) (stepFunc, error) {
	return func(ctx context.Context, tgt target) (result.Step, error) {
		p := tgt.Policy.Manifests
		return tgt.maintainer().RewriteManifests(ctx, tgt.Table, maintenance.ManifestsOptions{
			TargetSize: int64(p.TargetSize), DryRun: tgt.DryRun, Where: p.Where,
		})
	}, nil
}
