package main

import (
	"reflect"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"compactor/cmd/compactor/internal/cmdline"
	"compactor/internal/action"
	"compactor/internal/config"
	"compactor/internal/result"
)

// A step that is registered in only some places fails here.
func TestSteps_AreRegisteredEverywhere(t *testing.T) {
	t.Parallel()
	app := newApp(cmdline.Env{})

	var names []string
	for _, kind := range action.Scheduled(action.Compact(action.CompactRequest{})) {
		names = append(names, kind.Name)
		require.NotNil(t, cmdline.FindCommand(app.Commands, kind.Name), "add the command of %s to newApp", kind.Name)

		// The run command needs a switch.
		require.NotNil(t, kind.Enabled, "%s needs a switch in the policy", kind.Name)
		require.NotEmpty(t, config.Default("defaults."+kind.Name+".enabled"), "add the key of %s to package config", kind.Name)

		var p config.Policy
		*kind.Enabled(&p) = true
		section := reflect.ValueOf(p).FieldByNameFunc(func(field string) bool { return strings.EqualFold(field, kind.Name) })
		require.True(t, section.FieldByName("Enabled").Bool(), "%s uses the switch of another step", kind.Name)
	}
	require.Equal(t, result.ScheduledSteps(), names)
}
