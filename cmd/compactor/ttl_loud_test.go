package main

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/apache/iceberg-go"
	icebergcatalog "github.com/apache/iceberg-go/catalog"
	"github.com/stretchr/testify/require"

	"compactor/internal/testing/storetest"
	"compactor/internal/testing/tabletest"
)

const thirtyDays = "ttl: {column: dt, older_than: 30d}"

// addHiveTable creates a table with the string column dt, and commits one row for each age in days. Unless isPartitioned is
// true, those rows precede the partitioning by dt.
func (l policyLake) addHiveTable(name string, isPartitioned bool, ages ...int) {
	l.ident = strings.Split(name, ".")
	var options []icebergcatalog.CreateTableOpt
	if l.isOpaque {
		options = append(options, icebergcatalog.WithLocation("file://"+l.t.TempDir()))
	}
	schema := iceberg.NewSchema(0, iceberg.NestedField{ID: 1, Name: "dt", Type: iceberg.PrimitiveTypes.String})
	tabletest.Create(storetest.Context(l.t.Context(), l.directCatalog.Store()), l.t, l.directCatalog.Client(), l.ident, schema, options...)

	if !isPartitioned {
		l.addDays(ages...)
	}
	tx := l.load().NewTransaction()
	require.NoError(l.t, tx.UpdateSpec(true).AddIdentity("dt").Commit())
	_, err := tx.Commit(l.t.Context())
	require.NoError(l.t, err)
	if isPartitioned {
		l.addDays(ages...)
	}
}

func (l policyLake) addDays(ages ...int) {
	for _, age := range ages {
		tabletest.Append(l.t, l.load(), fmt.Sprintf(`[{"dt": %q}]`, time.Now().UTC().AddDate(0, 0, -age).Format(time.DateOnly)))
	}
}

func (l policyLake) quietly(command string, flags ...string) execution {
	return l.compactor(append([]string{command, "--all", "--quiet", "-c", l.config}, flags...)...)
}

func TestTTL_MissedEntryFailsOnlyThatStep(t *testing.T) {
	t.Parallel()
	for _, match := range []string{"logs.evnets", "Logs.Events", "lake.logs.events"} {
		t.Run(match, func(t *testing.T) {
			t.Parallel()
			l := newPolicyLake(t, "{match: "+match+", "+thirtyDays+"}", false)
			l.addHiveTable("logs.clicks", true, 0, 33)
			l.addHiveTable("logs.events", true, 0, 33)

			// The entry stops expiration too, so only a run without it finds every scheduled step idle.
			for _, expire := range []string{"--expire=false", "--expire=false", "--expire"} {
				r := l.quietly("run", expire)
				require.Equal(t, 2, r.code)
				require.Contains(t, r.stdout, fmt.Sprintf("%q matches no table, but resembles logs.events", match))
				require.NotContains(t, r.stdout, "logs.clicks")
			}
			require.Len(t, tabletest.Rows(t, l.load()), 2)
			require.Equal(t, 1, l.snapshotsOf("logs.events"), "expiration has not run")
		})
	}
}

func TestTTL_RenamedTableFailsThatStep(t *testing.T) {
	t.Parallel()
	l := newPolicyLake(t, "{match: logs.events, "+thirtyDays+"}", true)
	l.addHiveTable("logs.events", true, 0, 33)
	l.requireQuietRuns()

	l.rename("logs.events", "logs.archive")
	l.addDays(0)
	r := l.quietly("run")
	require.Equal(t, 2, r.code)
	require.Contains(t, r.stdout, "is the earlier name of logs.archive")
	require.Equal(t, 1, l.snapshotsOf("logs.archive"))
}

func TestTTL_EntriesOfOtherTablesStayQuiet(t *testing.T) {
	t.Parallel()
	for name, entries := range map[string]string{
		"a future table":        "{match: logs.events_v2, " + thirtyDays + "}, {match: other.clicks, " + thirtyDays + "}",
		"the table has its own": "{match: logs.event, " + thirtyDays + "}, {match: logs.events, ttl: {column: dt, older_than: 90d}}",
		"the table has none":    "{match: logs.event, " + thirtyDays + "}, {match: logs.events, ttl: {enabled: false}}",
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			l := newPolicyLake(t, entries, false)
			l.addHiveTable("logs.events", true, 0, 50)
			l.requireQuietRuns()
			require.Zero(t, l.quietly("check").code)
			require.Len(t, tabletest.Rows(t, l.load()), 2)
		})
	}
}

func TestTTL_BacklogIsMailed(t *testing.T) {
	t.Parallel()
	l := newPolicyLake(t, "{match: logs.events, "+thirtyDays+"}", false)
	l.addHiveTable("logs.events", true, 0, 1, 60)
	require.Empty(t, l.quietly("run", "--dry-run").stderr)

	r := l.quietly("run")
	require.Zero(t, r.code)
	require.Contains(t, r.stderr, "ttl has dropped a backlog")
	require.Regexp(t, "compactor ttl --undo .*logs.events", r.stderr)

	l.addDays(33)
	l.requireQuietRuns()
	require.Len(t, tabletest.Rows(t, l.load()), 2)
}

func TestTTL_OverdueTableIsLoudUntilItIsFixed(t *testing.T) {
	t.Parallel()
	l := newPolicyLake(t, "{match: logs.events, "+thirtyDays+"}", false)
	l.addHiveTable("logs.clicks", true, 0)
	l.addHiveTable("logs.events", false, 60)
	l.addDays(0, 1, 2, 3)
	textfile := filepath.Join(l.dir, "compactor.prom")
	l.env = map[string]string{"COMPACTOR_METRICS_TEXTFILE": textfile}
	metrics := func() string {
		content, err := os.ReadFile(textfile)
		require.NoError(t, err)
		return string(content)
	}

	r := l.runAll()
	require.Zero(t, r.code)
	require.Regexp(t, `Behind: keeps rows past their retention: logs.events \(1 file\)`, r.stdout)
	r = l.quietly("check")
	require.Equal(t, 7, r.code)
	require.Contains(t, r.stdout, "logs.events: a person must act (intact, but keeps rows past their retention")
	require.NotContains(t, r.stdout, "logs.clicks")
	require.Contains(t, metrics(), `compactor_table_overdue{table="logs.events"} 1`)
	require.Contains(t, metrics(), `compactor_check_table_overdue{table="logs.events"} 1`)

	_, fix, _ := strings.Cut(r.stdout, "  fix")
	fix, _, _ = strings.Cut(fix, "\n")
	for _, command := range strings.Split(strings.ReplaceAll(fix, ", and then", ""), "compactor ")[1:] {
		l.env["COMPACTOR_CONFIG"] = l.config
		require.Zero(t, l.compactor(strings.Fields(command)...).code, command)
	}
	r = l.quietly("check")
	require.Zero(t, r.code)
	require.Empty(t, r.stdout+r.stderr)
	require.NotContains(t, metrics(), `overdue{table="logs.events"}`)
	require.Len(t, tabletest.Rows(t, l.load()), 4)
}

func TestTTL_DoctorChecksTheColumn(t *testing.T) {
	t.Parallel()
	l := newPolicyLake(t, "{match: logs.events, "+thirtyDays+"}", false)
	l.addHiveTable("logs.events", true, 0)
	r := l.compactor("doctor", "-c", l.config)
	require.Zero(t, r.code, r.stdout)
	require.Contains(t, r.stdout, "logs.events is partitioned by the time in dt")

	tabletest.Append(t, l.load(), `[{"dt": "01/09/2027"}]`)
	r = l.compactor("doctor", "-c", l.config)
	require.Equal(t, 2, r.code, r.stdout)
	require.Contains(t, r.stdout, `"01/09/2027"`)
}
