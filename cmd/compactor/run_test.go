package main

import (
	"os"
	"slices"
	"testing"

	"github.com/apache/iceberg-go"
	"github.com/stretchr/testify/require"

	"compactor/cmd/compactor/internal/cmdline"
)

func TestRun_FlagsEnableStepsUnlessTableOptsOut(t *testing.T) {
	t.Parallel()
	const both = "--expire --orphans"
	for name, c := range map[string]struct {
		flags, policy, property string
		code                    int
		want                    string
		expires                 bool
	}{
		"no flags":         {want: `(?s)enable it with run --expire.*enable it with run --orphans`},
		"flags":            {flags: both, want: `orphans +no orphans found`, expires: true},
		"disabled default": {flags: both, policy: "defaults: {expire: {enabled: false}}", expires: true},
		"property":         {flags: both, property: "false", want: `(?s)property compactor.expire.enabled;.*property compactor.orphans.enabled\n`},
		"invalid property": {flags: both, property: "never", code: 2, want: "compactor.expire.enabled"},
		"negated flags":    {flags: "--expire=false --orphans=false", property: "true", want: `orphans +not enabled`},
		"entry": {flags: both, policy: "tables: [{match: 'watched.*', expire: {enabled: false}, orphans: {enabled: false}}]",
			want: `orphans +disabled by file .*\n`},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			l := newLocalTable(t)
			l.setProperties(iceberg.Properties{"history.expire.max-snapshot-age-ms": "0"})
			for range 2 { // The second run records in the hint that it had nothing to do.
				l.requireExit(0, "run --all")
			}

			content, err := os.ReadFile(l.env["COMPACTOR_CONFIG"])
			require.NoError(t, err)
			writeTextFile(t, l.env["COMPACTOR_CONFIG"], string(content)+"\n"+c.policy)
			if c.property != "" {
				l.setProperties(iceberg.Properties{"compactor.expire.enabled": c.property, "compactor.orphans.enabled": c.property})
			}

			require.Regexp(t, c.want, l.requireExit(c.code, "run --all "+c.flags))
			require.NoError(t, l.tbl.Refresh(t.Context()))
			require.Equal(t, c.expires, len(l.tbl.Metadata().Snapshots()) == 1)
		})
	}
}

func TestRun_SuggestsNoFlagIfTableForbidsDeletes(t *testing.T) {
	t.Parallel()
	l := newLocalTable(t)
	l.setProperties(iceberg.Properties{"gc.enabled": "false"})

	for _, command := range []string{"run", "inspect"} {
		out := l.requireExit(0, command+" watched.events")
		require.Regexp(t, `expire +disabled by table property gc.enabled`, out)
		require.Regexp(t, `orphans +disabled by table property gc.enabled`, out)
		require.NotContains(t, out, "enable it with")
	}
}

func TestRun_RedirectsFlagsOfSteps(t *testing.T) {
	t.Parallel()
	flags := map[string][]string{}
	collectFlags(flags, "", newApp(cmdline.Env{}).Commands)
	f := &fixture{t: t}

	for _, step := range []string{"compact", "manifests", "statistics", "expire", "orphans"} {
		for _, name := range flags[step] {
			if !slices.Contains(flags["run"], name) {
				r := f.compactor("run", "a.b", "--"+name, "1")
				require.Equal(t, 2, r.code)
				require.Regexp(t, `to compactor [a-z, ]*`+step, r.stderr)
			}
		}
	}
	require.Contains(t, f.compactor("run", "--target-file-size-bytes=1", "a.b").stderr, "set defaults.compact.target_file_size;")
}

func TestStepCommand_OverridesOptOutOnlyForNamedTables(t *testing.T) {
	t.Parallel()
	l := newLocalTable(t)
	l.requireExit(0, "compact watched.events")
	l.setProperties(iceberg.Properties{"compactor.expire.enabled": "false"})
	snapshots := func() int {
		require.NoError(t, l.tbl.Refresh(t.Context()))
		return len(l.tbl.Metadata().Snapshots())
	}
	before := snapshots()
	require.Greater(t, before, 1)

	for _, tables := range []string{"--all", "watched.*", "*"} {
		require.Contains(t, l.requireExit(0, "expire --older-than 0s "+tables), "property compactor.expire.enabled")
		require.Equal(t, before, snapshots())
	}
	l.requireExit(0, "expire watched.events --older-than 0s")
	require.Equal(t, 1, snapshots())
}
