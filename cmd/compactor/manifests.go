package main

import (
	"context"

	"github.com/urfave/cli/v2"

	"compactor/internal/result"
	"compactor/pkg/maintenance"
)

func manifestsCommand(env environment) *cli.Command {
	return tableCommand(env, &cli.Command{
		Name:    "manifests",
		Aliases: []string{"rewrite-manifests"},
		Flags:   append(buildFlags(manifestsKeyFlags(), "Manifests:"), dryRunFlag()),
	}, manifestsStep)
}

func manifestsStep(*cli.Context) (step, error) {
	return step{result.StepManifests, func(ctx context.Context, tgt target) (result.Step, error) {
		p, s := tgt.policy.Manifests, tgt.session
		return tgt.maintainer().RewriteManifests(ctx, tgt.table, maintenance.ManifestsOptions{
			TargetSize: int64(p.TargetSize), DryRun: s.dryRun, Where: p.Where,
		})
	}}, nil
}
