package main

import (
	"testing"

	"github.com/stretchr/testify/require"

	"compactor/cmd/compactor/internal/cmdline"
	"compactor/internal/config"
	"compactor/internal/result"
)

// A step that is registered in only some places fails here.
func TestSteps_AreRegisteredEverywhere(t *testing.T) {
	t.Parallel()
	app := newApp(cmdline.Env{})

	f := newScheduledTable(t)

	var names []string
	for _, step := range f.cli.compactor("run", "--all", "--dry-run", "-o", "json").steps(t) {
		names = append(names, step.Step)
		require.NotNil(t, cmdline.FindCommand(app.Commands, step.Step), "add the command of %s to newApp", step.Step)

		// The run command needs a switch.
		require.NotNil(t, new(config.Policy).Switch(step.Step), "%s needs a switch in the policy", step.Step)
		require.NotEmpty(t, config.Default("defaults."+step.Step+".enabled"), "add the key of %s to package config", step.Step)
	}
	require.Equal(t, result.ScheduledSteps(), append([]string{result.StepTTL}, names...), "only ttl needs a policy to run")
}
