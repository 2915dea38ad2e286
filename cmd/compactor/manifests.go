package main

import (
	"github.com/urfave/cli/v2"

	"compactor/pkg/maintenance"
)

func manifestsCommand(env environment) *cli.Command {
	return tableCommand(env, &cli.Command{
		Name:    "manifests",
		Aliases: []string{"rewrite-manifests"},
		Flags:   append(buildFlags(manifestsKeyFlags(), "Manifests:"), dryRunFlag()),
	}, func(c *cli.Context, tables maintenance.Tables) (job, error) {
		return stepJob(c, tables, maintenance.ManifestsOptions{}, manifestsKeyFlags()), nil
	})
}
