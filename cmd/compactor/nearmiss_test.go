package main

import (
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// addEntry appends an entry to the tables section, which must not be empty.
func (l policyLake) addEntry(entry string) {
	content, err := os.ReadFile(l.config)
	require.NoError(l.t, err)
	writeTextFile(l.t, l.config, strings.TrimSuffix(string(content), "]\n")+", "+entry+"]\n")
}

func (l policyLake) addNamespace(name string) {
	require.NoError(l.t, l.directCatalog.Client().CreateNamespace(l.t.Context(), strings.Split(name, "."), nil))
}

// requireStopped checks that a scheduled run fails, and keeps the table's snapshots. It returns the output.
func (l policyLake) requireStopped(name string) string {
	l.t.Helper()
	r := l.compactor("run", "--all", "--quiet", "-c", l.config)
	require.Equal(l.t, 2, r.code, r.stdout+r.stderr)
	require.Equal(l.t, 3, l.snapshotsOf(name))
	return r.stdout + r.stderr
}

func TestNearMiss_NestedNamespaceIsNoRename(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		entry, created, current string
		isStopped               bool
	}{
		"never renamed":                 {entry: "sales.orders", created: "dev.sales.orders"},
		"nested twice":                  {entry: "sales.orders", created: "eu.dev.sales.orders"},
		"renamed within its namespace":  {entry: "sales.orders", created: "dev.sales.orders", current: "dev.sales.archive"},
		"moved into a nested namespace": {entry: "sales.orders", created: "sales.orders", current: "dev.sales.orders", isStopped: true},
		"moved into a child namespace":  {entry: "sales.orders", created: "sales.orders", current: "sales.old.orders", isStopped: true},
		"moved to the warehouse's name": {entry: "sales.orders", created: "sales.orders", current: "lake.orders", isStopped: true},
		"moved out of its namespace":    {entry: "dev.sales.orders", created: "dev.sales.orders", current: "sales.orders", isStopped: true},
		"renamed from a nested name":    {entry: "dev.sales.orders", created: "dev.sales.orders", current: "dev.sales.archive", isStopped: true},
	} {
		t.Run(name, func(t *testing.T) {
			l := newPolicyLake(t, "{match: "+c.entry+", "+keepsAYear+"}", false)
			l.add(c.created)
			current := c.created
			if c.current != "" {
				current = c.current
				if namespace := namespaceOf(current); namespace != namespaceOf(c.created) {
					l.addNamespace(namespace)
				}
				l.rename(c.created, current)
			}

			if c.isStopped {
				require.Contains(t, l.requireStopped(current), "is the earlier name of "+current)
				return
			}
			l.requireQuietRuns()
			require.Equal(t, 1, l.snapshotsOf(current))
		})
	}
}

func namespaceOf(name string) string { return name[:strings.LastIndexByte(name, '.')] }

func TestNearMiss_ExistingNamespaceIsNoTypo(t *testing.T) {
	t.Parallel()
	for _, pattern := range []string{"log.*", "log.events", "log.ev*", "Logs.*", "old.logs.events"} {
		t.Run(pattern, func(t *testing.T) {
			l := newPolicyLake(t, "{match: '"+pattern+"', "+keepsAYear+"}", false)
			l.add("logs.events")
			l.requireStopped("logs.events")

			l.addNamespace(namespaceOf(pattern))
			l.requireQuietRuns()
			require.Equal(t, 1, l.snapshotsOf("logs.events"))
		})
	}
}

func TestNearMiss_AdviceSettlesTheEntry(t *testing.T) {
	t.Parallel()
	advice := regexp.MustCompile(`give (\S+) its own entry that sets (\S+(?: and \S+)*)`)
	deletesMost := map[string]string{"expire.older_than": "0s", "expire.enabled": "true", "orphans.older_than": "3d", "disabled": "false"}
	for name, entry := range map[string]string{
		"a typo":           "{match: sales.orders, " + keepsAYear + "}",
		"a disabled table": "{match: sales.orders, disabled: true, " + keepsAYear + "}",
		"two steps":        "{match: sales.orders, expire: {enabled: false}, orphans: {older_than: 30d}}",
		"a glob":           "{match: sale.*, " + keepsAYear + "}",
		"a catalog name":   "{match: dev.sales.order, " + keepsAYear + "}",
		"a rename":         "{match: sales.created, " + keepsAYear + "}",
	} {
		t.Run(name, func(t *testing.T) {
			l := newPolicyLake(t, entry, false)
			l.add("sales.created")
			l.rename("sales.created", "sales.order")
			l.requireStopped("sales.order")

			// Neither a broader pattern nor another key says that the operator has thought of this table's retention.
			l.addEntry("{match: '*', expire: {older_than: 0s, enabled: true}}")
			l.addEntry("{match: sales.order, expire: {retain_last: 1}}")
			output := l.requireStopped("sales.order")
			match := advice.FindStringSubmatch(output)
			require.NotNil(t, match, output)

			own := "match: '" + match[1] + "'"
			for key := range strings.SplitSeq(match[2], " and ") {
				own += ", " + key + ": " + deletesMost[key]
			}
			l.addEntry("{" + own + "}")
			l.requireQuietRuns()
			require.Equal(t, 1, l.snapshotsOf("sales.order"))
		})
	}
}

func TestNearMiss_OwnEntryDoesNotSettleMistakes(t *testing.T) {
	t.Parallel()
	const own = "{match: hr.people, disabled: false, expire: {older_than: 0s}}"
	for _, pattern := range []string{"hr.%", "HR.People"} {
		l := newPolicyLake(t, own+", {match: '"+pattern+"', "+keepsAYear+"}", false)
		l.add("hr.people")
		require.NotContains(t, l.requireStopped("hr.people"), "own entry")
	}

	l := newPolicyLake(t, own, false)
	l.add("hr.people")
	require.Equal(t, 2, l.compactor("run", "--all", "--exclude", "hr.poeple", "-c", l.config).code)
	require.Equal(t, 3, l.snapshotsOf("hr.people"))
}

func TestNearMiss_SecondRenameStopsAfterTheFirstIsSettled(t *testing.T) {
	t.Parallel()
	l := newPolicyLake(t, "{match: hr.people, expire: {older_than: 0s}}, {match: hr.crew, "+keepsAYear+"}", false)
	l.add("hr.people")
	l.rename("hr.people", "hr.crew")
	l.requireQuietRuns()

	l.rename("hr.crew", "hr.staff")
	require.Contains(t, l.requireStopped("hr.staff"), "is the earlier name of hr.staff")
}

func TestNearMiss_WarnsOnlyIfThePatternWouldKeepMore(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		entries, namespace string
		warns              bool
	}{
		"a longer retention":    {entries: "{match: sales.uk_orders, " + keepsAYear + "}", warns: true},
		"a disabled table":      {entries: "{match: sales.uk_orders, disabled: true}", warns: true},
		"an absent namespace":   {entries: "{match: soles.*, " + keepsAYear + "}", warns: true},
		"a second entry":        {entries: "{match: sales.uk_orders}, {match: sales.uk_orders, " + keepsAYear + "}", warns: true},
		"only compaction":       {entries: "{match: sales.uk_orders, compact: {min_input_files: 10}}"},
		"the same retention":    {entries: "{match: sales.uk_orders, expire: {older_than: 0s}}"},
		"the table's own entry": {entries: "{match: sales.uk_orders, " + keepsAYear + "}, {match: sales.us_orders, expire: {older_than: 0s}}"},
		"the corrected pattern": {entries: "{match: soles.*, " + keepsAYear + "}, {match: sales.*, expire: {older_than: 0s}}"},
		"an empty namespace":    {entries: "{match: soles.*, " + keepsAYear + "}", namespace: "soles"},
	} {
		t.Run(name, func(t *testing.T) {
			l := newPolicyLake(t, c.entries, false)
			l.add("sales.us_orders")
			if c.namespace != "" {
				l.addNamespace(c.namespace)
			}

			if c.warns {
				r := l.compactor("run", "--all", "--quiet", "-c", l.config)
				require.Zero(t, r.code)
				require.Contains(t, r.stderr, "resembles one whose snapshots expire")
			} else {
				l.requireQuietRuns()
			}
			require.Equal(t, 1, l.snapshotsOf("sales.us_orders"))
		})
	}
}
