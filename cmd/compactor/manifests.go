package main

import (
	"github.com/urfave/cli/v2"

	"compactor/cmd/compactor/internal/cmdline"
	"compactor/cmd/compactor/internal/session"
	"compactor/pkg/maintenance"
)

func manifestsCommand(env cmdline.Env) *cli.Command {
	return tableCommand(env, &cli.Command{
		Name:    "manifests",
		Aliases: []string{"rewrite-manifests"},
		Flags:   append(cmdline.BuildFlags(manifestsKeyFlags(), "Manifests:"), cmdline.DryRunFlag()),
	}, func(c *cli.Context, tables maintenance.Tables) (session.Command, error) {
		return stepCommand(c, tables, maintenance.ManifestsOptions{}, manifestsKeyFlags()), nil
	})
}
