package main

import (
	"path/filepath"
	"strings"
	"testing"

	icebergcatalog "github.com/apache/iceberg-go/catalog"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/store"
	"compactor/internal/testing/storetest"
	"compactor/internal/testing/tabletest"
)

// policyLake is a catalog whose tables expire all but one snapshot, unless an entry of the configuration keeps more.
type policyLake struct {
	*fixture

	dir      string
	isOpaque bool // a location does not reveal the table's name, as in Lakekeeper
}

func newPolicyLake(t *testing.T, entries string, isOpaque bool) policyLake {
	l := policyLake{dir: t.TempDir(), isOpaque: isOpaque}
	l.fixture = &fixture{t: t, config: filepath.Join(l.dir, "lake.yaml")}
	l.useEmbeddedCatalog(l.dir, "file://"+l.dir+"/lake", store.Options{},
		"claim: {mode: file, dir: "+l.dir+"}\ndefaults: {manifests: {enabled: false}, expire: {enabled: true, older_than: 0s}}\ntables: ["+entries+"]\n")
	return l
}

func (l policyLake) add(name string) {
	l.ident = strings.Split(name, ".")
	var options []icebergcatalog.CreateTableOpt
	if l.isOpaque {
		options = append(options, icebergcatalog.WithLocation("file://"+l.t.TempDir()))
	}
	tabletest.AppendFiles(l.t, l.create(options...), 3, 1)
}

func (l policyLake) rename(from, to string) {
	l.ident = strings.Split(to, ".")
	ctx := storetest.Context(l.t.Context(), l.directCatalog.Store())
	_, err := l.directCatalog.Client().RenameTable(ctx, strings.Split(from, "."), l.ident)
	require.NoError(l.t, err)
}

func (l policyLake) runAll() execution { return l.compactor("run", "--all", "-c", l.config) }

// requireQuietRuns checks that two scheduled runs succeed and print nothing. The second run has the hints of the first.
func (l policyLake) requireQuietRuns() {
	l.t.Helper()
	for range 2 {
		r := l.compactor("run", "--all", "--quiet", "-c", l.config)
		require.Empty(l.t, r.stdout+r.stderr)
		require.Zero(l.t, r.code)
	}
}

func (l policyLake) snapshotsOf(name string) int {
	l.ident = strings.Split(name, ".")
	return len(l.load().Metadata().Snapshots())
}

const keepsAYear = "expire: {older_than: 365d}"

func TestRename_KeepsTheRetention(t *testing.T) {
	t.Parallel()
	for _, policy := range []string{keepsAYear, "disabled: true", "expire: {enabled: false}"} {
		for _, isOpaque := range []bool{false, true} {
			l := newPolicyLake(t, "{match: hr.people, "+policy+"}", isOpaque)
			l.add("hr.people")
			if isOpaque {
				require.Zero(t, l.runAll().code)
			}
			l.rename("hr.people", "hr.crew")
			l.add("hr.other")

			for _, name := range []string{"hr.crew", "hr.staff"} {
				r := l.runAll()
				require.Equal(t, 2, r.code, r.stdout+r.stderr)
				require.Contains(t, r.stdout+r.stderr, "is the earlier name of "+name)
				require.Equal(t, 2, l.compactor("expire", name, "-c", l.config).code)
				require.Equal(t, []int{3, 1}, []int{l.snapshotsOf(name), l.snapshotsOf("hr.other")}, policy)
				if name == "hr.crew" {
					l.rename(name, "hr.staff")
				}
			}
			require.Zero(t, l.compactor("compact", "hr.staff", "--rewrite-all", "-c", l.config).code)
		}
	}
}

func TestRename_HealthyChangesStopNothing(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		entry  string
		change func(l policyLake)
	}{
		"the entry keeps less": {"{match: hr.people, expire: {retain_last: 1}}", func(l policyLake) { l.rename("hr.people", "hr.staff") }},
		"the entry is a glob":  {"{match: '*ple', disabled: true}", func(l policyLake) { l.rename("hr.people", "hr.staff") }},
		"the table was dropped": {"{match: hr.people, " + keepsAYear + "}", func(l policyLake) {
			require.NoError(l.t, l.directCatalog.Client().DropTable(l.t.Context(), table.Identifier{"hr", "people"}))
			l.add("hr.staff")
		}},
		"a swap and a later drop": {"{match: hr.people, " + keepsAYear + "}", func(l policyLake) {
			l.add("hr.next")
			l.rename("hr.people", "hr.staff")
			l.rename("hr.next", "hr.people")
			r := l.runAll()
			require.Zero(l.t, r.code, r.stdout+r.stderr)
			require.NoError(l.t, l.directCatalog.Client().DropTable(l.t.Context(), table.Identifier{"hr", "people"}))
		}},
	} {
		t.Run(name, func(t *testing.T) {
			l := newPolicyLake(t, c.entry, false)
			l.add("hr.people")
			require.Zero(t, l.runAll().code)
			c.change(l)

			r := l.runAll()
			require.Zero(t, r.code, r.stdout+r.stderr)
			require.Equal(t, 1, l.snapshotsOf("hr.staff"))
		})
	}
}

func TestTypo_StopsOnlyTheDeletionsThatTheEntryWouldPrevent(t *testing.T) {
	t.Parallel()
	for entry, want := range map[string]struct {
		isStopped, warns bool
	}{
		"{match: hr.poeple, " + keepsAYear + "}":       {isStopped: true},
		"{match: 'hr.poeple*', disabled: true}":        {isStopped: true},
		"{match: 'hr.poe*', disabled: true}":           {isStopped: true},
		"{match: 'hr.peot*', disabled: true}":          {},
		"{match: hr.peple, disabled: true}":            {isStopped: true},
		"{match: hr.poeple, expire: {retain_last: 1}}": {},
		"{match: hr.peaple, " + keepsAYear + "}":       {warns: true},
		"{match: hr.people_2028, " + keepsAYear + "}":  {},
	} {
		l := newPolicyLake(t, entry, false)
		l.add("hr.people")
		r := l.compactor("expire", "hr.people", "--quiet", "-c", l.config)
		require.Equal(t, want.isStopped, r.code == 2, "%s: %s", entry, r.stderr)
		require.Equal(t, want.isStopped, l.snapshotsOf("hr.people") == 3, entry)
		require.Equal(t, want.warns, strings.Contains(r.stderr, "resembles one whose snapshots expire"), entry)
		require.Zero(t, l.compactor("compact", "hr.people", "--rewrite-all", "-c", l.config).code, entry)
	}
}

func TestTypo_EntryOfDroppedLookalikeStopsNothing(t *testing.T) {
	t.Parallel()
	l := newPolicyLake(t, "{match: hr.events, "+keepsAYear+"}", false)
	l.add("hr.event")
	require.Equal(t, 2, l.runAll().code, "the entry looks like a typo")

	l.add("hr.events")
	require.Zero(t, l.runAll().code)
	require.NoError(t, l.directCatalog.Client().DropTable(t.Context(), table.Identifier{"hr", "events"}))

	l.ident = table.Identifier{"hr", "event"}
	tabletest.AppendFiles(t, l.load(), 2, 1)
	r := l.runAll()
	require.Zero(t, r.code, r.stdout+r.stderr)
	require.Equal(t, 1, l.snapshotsOf("hr.event"))
}
