package main

import (
	"fmt"
	"net/http"
	"os"
	"regexp"
	"strings"
	"testing"

	icebergcatalog "github.com/apache/iceberg-go/catalog"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/testing/storetest"
	"compactor/internal/testing/tabletest"
	"compactor/internal/testing/testenv"
)

// crontabEntry captures the arguments of a line of the README's crontab, and the redirection of its report.
var crontabEntry = regexp.MustCompile(`(?m)^\d+ [\d*] \* \* \* \S+/compactor ([^>\n]+)(>>)?`)

// runReadmeCrontab runs the README's cron lines with more flags, and returns what cron would send by mail.
func (l *agingLake) runReadmeCrontab(flags ...string) (mail string) {
	l.t.Helper()
	readme, err := os.ReadFile("../../README.md")
	require.NoError(l.t, err)
	lines := crontabEntry.FindAllStringSubmatch(string(readme), -1)
	require.Len(l.t, lines, 2)

	for _, line := range lines {
		r := l.compactor(append(strings.Fields(line[1]), flags...)...)
		output := r.stderr
		if line[2] == "" {
			output += r.stdout
		}
		require.Equal(l.t, r.code == 0, output == "", "exit code %d of %s: %s%s", r.code, line[1], r.stdout, r.stderr)
		mail += output
	}
	return mail
}

// healthyLake is a lake that needs no attention, apart from a table that is named "failing".
type healthyLake struct {
	// arrange adds to the lake, whose own table exists, and returns the section "tables" of its configuration.
	arrange func(l *agingLake) (entries string)
	isQuick bool // it runs before the long tier
}

func healthyLakes() map[string]healthyLake {
	withTable := func(name string, response testenv.Action) func(*agingLake) string {
		return func(l *agingLake) string {
			other := l.sibling(name)
			other.create()
			l.failLoads(other, response)
			return ""
		}
	}
	rewritten := func(pattern, replacement string) testenv.Action {
		return testenv.RewriteResponse(func(status int, _ http.Header, body []byte) (int, []byte) {
			return status, regexp.MustCompile(pattern).ReplaceAll(body, []byte(replacement))
		})
	}
	withEntries := func(entries string, others ...[]string) func(*agingLake) string {
		return func(l *agingLake) string {
			for _, name := range others {
				l.sibling(name...).create()
			}
			return strings.ReplaceAll(entries, "NS", l.ident[0])
		}
	}

	return map[string]healthyLake{
		"plain":                           {arrange: withEntries("")},
		"a table that always answers 400": {arrange: withTable("failing", unknownBadRequest()), isQuick: true},
		"denied tables": {isQuick: true, arrange: func(l *agingLake) string {
			withTable("hr_people", icebergError(http.StatusForbidden, "ForbiddenException", "no"))(l)
			withTable("hr_salaries", icebergError(http.StatusBadRequest, "AccessDeniedException", "no"))(l)
			return `{match: "*.hr_*", disabled: true}`
		}},
		"a Hive table in Glue":        {arrange: withTable("hive", icebergError(http.StatusNotFound, "NoSuchIcebergTableException", "not an iceberg table"))},
		"a Delta table in Databricks": {arrange: withTable("delta", icebergError(http.StatusBadRequest, "BadRequestException", "Table 't' is not an Iceberg compatible table"))},
		"a table on HDFS":             {arrange: withTable("hdfs", rewritten("s3://", "hdfs://"))},
		"format version 4":            {arrange: withTable("v4", rewritten(`"format-version" *: *\d`, `"format-version":4`))},
		"statistics of old snapshots": {arrange: func(l *agingLake) string {
			other := l.sibling("trino")
			tabletest.AppendFiles(l.t, other.create(), 1, 1)
			addOldStatistics(other)
			return ""
		}},
		"no nested namespaces": {arrange: func(l *agingLake) string {
			l.catalog.Handle(testenv.Rule{Match: func(r *http.Request) bool { return r.URL.Query().Has("parent") }, Action: unknownBadRequest()})
			return ""
		}},
		"throttling": {arrange: func(l *agingLake) string {
			requests := make(chan bool, 1) // It lets every second read pass.
			l.catalog.Handle(testenv.Rule{Action: glueThrottling(), Match: func(r *http.Request) bool {
				select {
				case requests <- true:
					return r.Method == http.MethodGet
				case <-requests:
					return false
				}
			}})
			return ""
		}},
		"deletes are disabled for one table": {arrange: func(l *agingLake) string {
			tabletest.AppendFiles(l.t, l.sibling("archive").create(icebergcatalog.WithProperties(map[string]string{table.GCEnabledKey: "false"})), 2, 1)
			return ""
		}},
		"an entry for another catalog": {arrange: withEntries(`{match: sales.orders, expire: {older_than: 90d}}`, []string{"sales", "orders"})},
		"an entry that tunes an absent table": {
			arrange: withEntries(`{match: NS.uk_orders, compact: {min_input_files: 3}}`, []string{"us_orders"}),
		},
		"an entry for an empty namespace": {arrange: func(l *agingLake) string {
			ctx := storetest.Context(l.t.Context(), l.directCatalog.Store())
			require.NoError(l.t, l.directCatalog.Client().CreateNamespace(ctx, table.Identifier{l.ident[0], "log"}, nil))
			return withEntries(`{match: "NS.log.*", expire: {older_than: 90d}}`, []string{"logs", "web"})(l)
		}},
	}
}

// A writer appends for two weeks. Four weeks later, only the live data file is left.
func TestHealthyLakes_StayQuietAndFreeTheirSpace(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	for name, lake := range healthyLakes() {
		t.Run(name, func(t *testing.T) {
			if !lake.isQuick {
				testenv.Long(t)
			}
			t.Parallel()
			l := newAgingLake(t)
			l.create()
			l.writeConfig(string(l.mode), fmt.Sprintf("%stables: [%s]\n", readmePolicy, lake.arrange(l)))

			var rows []string
			for day := 0; day < 42; day += 4 {
				if day < 14 {
					rows = tabletest.Rows(t, tabletest.AppendFilesInOneCommit(t, l.load(), 5, 1))
					tabletest.WriteFile(t, l.load(), tabletest.SequentialRows(0, 1)) // An orphan.
				}

				mail := l.runReadmeCrontab()
				if strings.Contains(name, "400") {
					require.Contains(t, mail, l.sibling("failing").name())
					require.NotContains(t, mail, l.name())
				} else {
					require.Empty(t, mail, "day %d", day)
				}
				l.passDays(4)
			}

			require.Equal(t, rows, tabletest.Rows(t, l.load()))
			require.ElementsMatch(t, tabletest.Files(t, l.load()), l.dataObjects())
			require.Empty(t, l.keys(".parquet.trashed"))
		})
	}
}

// Every command that takes --all leaves out the same tables, and fails for such a table if it is named.
func TestAll_LeavesOutTheSameTablesInEveryCommand(t *testing.T) {
	t.Parallel()
	l := newAgingLake(t)
	l.create()
	lakes := healthyLakes()
	for _, name := range []string{"a Hive table in Glue", "a Delta table in Databricks", "a table on HDFS", "format version 4"} {
		lakes[name].arrange(l)
	}
	tabletest.AppendFiles(t, l.sibling("hdfs").load(), 1, 1)

	for i, command := range []string{"run", "check", "inspect", "history"} {
		dropped := l.sibling(fmt.Sprint("dropped", i))
		dropped.create()
		l.catalog.Handle(testenv.Rule{Match: testenv.MethodPath(http.MethodGet, "/v1/**/tables/"+dropped.ident[1]), Times: 1, Before: func(*http.Request) {
			dropped.dropEntry()
		}})

		r := l.compactor(command, "--all", "-o", "json")
		require.Zero(t, r.code, "%s: %s%s", command, r.stdout, r.stderr)
		require.Contains(t, r.stdout, l.name(), command)

		r = l.compactor(command, l.sibling("hive").name())
		require.Equal(t, 1, r.code, command)
		require.Contains(t, r.stdout+r.stderr, "not an Iceberg table", command)
	}

	r := l.compactor("compact", "--all", "--exclude", "*.hdfs", "--exclude", "*.v4")
	require.Zero(t, r.code, r.stdout+r.stderr)
	r = l.compactor("doctor")
	require.Contains(t, r.stdout, l.name()+" loaded", "the Delta table comes first in the listing")

	denied := l.sibling("denied")
	denied.create()
	l.failLoads(denied, icebergError(http.StatusForbidden, "ForbiddenException", "no"))
	for _, command := range []string{"run", "check", "inspect", "history"} {
		require.Equal(t, 1, l.compactor(command, "--all").code, "%s must not ignore a lost permission", command)
	}
}
