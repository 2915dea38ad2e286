package main

import (
	"io"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"compactor/internal/testing/checktest"
	"compactor/internal/testing/storetest"
	"compactor/internal/testing/tabletest"
	"compactor/internal/testing/testenv"
)

// Every run except a dry run writes the metrics file, even if PostgreSQL is unreachable.
func TestMetrics_WrittenByEveryRun(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	tabletest.AppendFilesInOneCommit(t, f.create(), 6, 1)
	path := filepath.Join(t.TempDir(), "compactor.prom")
	f.env["COMPACTOR_METRICS_TEXTFILE"] = path
	value := func(name string) float64 {
		t.Helper()
		raw, err := os.ReadFile(path)
		require.NoError(t, err)
		m := regexp.MustCompile(`(?m)^` + regexp.QuoteMeta(name) + ` (\S+)$`).FindSubmatch(raw)
		require.NotNil(t, m, "%s in %s", name, raw)
		v, err := strconv.ParseFloat(string(m[1]), 64)
		require.NoError(t, err)
		return v
	}

	require.Equal(t, 0, f.compact("--dry-run").code)
	_, err := os.Stat(path)
	require.ErrorIs(t, err, os.ErrNotExist)

	require.Equal(t, 0, f.compact().code)
	require.InDelta(t, 0, value("compactor_run_exit_code"), 0)
	require.InDelta(t, 6, value(`compactor_files{direction="in"}`), 0)
	require.InDelta(t, 1, value(`compactor_files{direction="out"}`), 0)
	require.InDelta(t, 1, value(`compactor_tables{status="done"}`), 0)
	require.InDelta(t, 1, value("compactor_claim_hold_seconds_count"), 0)
	success := value("compactor_last_success_timestamp_seconds")

	f.env["COMPACTOR_CLAIM_POSTGRES"] = "postgres://nobody@127.0.0.1:1/none"
	require.Equal(t, 1, f.compact().code)
	require.InDelta(t, 1, value("compactor_run_exit_code"), 0)
	require.InDelta(t, success, value("compactor_last_success_timestamp_seconds"), 0.001)

	f.env["COMPACTOR_CLAIM_POSTGRES"] = f.db.DSN
	f.env["COMPACTOR_METRICS_TEXTFILE"] = filepath.Join(path, "not a directory")
	r := f.compact()
	require.Equal(t, 0, r.code, "a metrics error does not change the exit code")
	require.Contains(t, r.stderr, "publish metrics")
}

// eachMetricsDestination runs a test with a textfile and with a Pushgateway. variable and value configure the destination.
func eachMetricsDestination(t *testing.T, test func(t *testing.T, variable, value string, scrape func() string)) {
	t.Run("textfile", func(t *testing.T) {
		path := filepath.Join(t.TempDir(), "compactor.prom")
		test(t, "COMPACTOR_METRICS_TEXTFILE", path, func() string {
			raw, err := os.ReadFile(path)
			require.NoError(t, err)
			return string(raw)
		})
	})
	t.Run("pushgateway", func(t *testing.T) {
		gateway := testenv.NewPushgateway(t)
		test(t, "COMPACTOR_METRICS_PUSHGATEWAY", gateway, func() string {
			resp, err := http.Get(gateway + "/metrics")
			require.NoError(t, err)
			raw, err := io.ReadAll(resp.Body)
			require.NoError(t, err)
			require.NoError(t, resp.Body.Close())
			return string(raw)
		})
	})
}

func TestMetrics_AlertLastsUntilItsTableIsResolved(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	eachMetricsDestination(t, func(t *testing.T, variable, value string, scrape func() string) {
		f := newIdleLake(t, 4)
		f.env[variable] = value
		ns := f.ident[0]
		requireAlertsAfter := func(selection string, want ...string) {
			t.Helper()
			for command, metric := range map[string]string{"run": "compactor_table_exit_code", "check": "compactor_check_table_broken"} {
				f.compactor(command, "--config", f.config, ns+selection)
				var got []string
				for _, m := range regexp.MustCompile(metric+`\{.*table="`+ns+`\.(\w+)"`).FindAllStringSubmatch(scrape(), -1) {
					got = append(got, m[1])
				}
				require.ElementsMatch(t, want, got, "%s %s", command, selection)
			}
		}
		deny := func(suffix string) {
			f.catalog.Handle(testenv.Rule{
				Match:  func(r *http.Request) bool { return strings.HasSuffix(r.URL.Path, suffix) },
				Action: testenv.RespondWithoutForward(http.StatusForbidden, `{"error":{"message":"no","type":"ForbiddenException","code":403}}`),
			})
		}

		intact := f.load().CurrentSnapshot().SnapshotID
		for _, name := range []string{"t1", "t2", "t3"} {
			f.ident[1] = name
			tbl := tabletest.AppendFilesInOneCommit(t, f.load(), 1, 1)
			checktest.Open(t, tbl).Remove(tbl.CurrentSnapshot().ManifestList)
		}
		for _, selection := range []string{".*", ".t0", ".t0*", ".typo"} {
			requireAlertsAfter(selection, "t1", "t2", "t3")
		}

		// The command cannot start, list the namespace or load a table.
		for _, suffix := range []string{"/config", "/tables", "/tables/t1"} {
			deny(suffix)
			requireAlertsAfter(".*", "t1", "t2", "t3")
			f.catalog.ClearRules()
		}
		require.Regexp(t, `compactor_check_table_unchecked\{.*\.t1"\} 1`, scrape())

		require.Zero(t, f.runOnTable("repair", "--rollback-to", strconv.FormatInt(intact, 10), "--expire-broken").code)
		require.Zero(t, f.runOnTable("check", "--branch", "main").code)
		require.Regexp(t, `compactor_check_table_broken\{.*\.t3"\} 1`, scrape(), "another ref may be broken")
		f.writeConfig(string(f.mode), "")
		requireAlertsAfter(".t3", "t1", "t2")

		for _, name := range []string{"t1", "t2"} {
			require.NoError(t, f.directCatalog.Client().DropTable(storetest.Context(t.Context(), f.directCatalog.Store()), []string{ns, name}))
		}
		requireAlertsAfter(".t2", "t1")
		requireAlertsAfter(".*")
		require.NotContains(t, scrape(), ns)
	})
}

// Neither a check of one table nor a check that cannot start hides that the daily check has stopped.
func TestMetrics_OnlyACheckOfAllTablesCounts(t *testing.T) {
	t.Parallel()
	eachMetricsDestination(t, func(t *testing.T, variable, value string, scrape func() string) {
		config, _ := sampleTable(t)
		f := &fixture{t: t, env: map[string]string{"COMPACTOR_CONFIG": config, variable: value}}
		timestampAfter := func(args ...string) string {
			f.compactor(args...)
			return regexp.MustCompile(`(?m)^compactor_check_all_timestamp_seconds.*`).FindString(scrape())
		}

		require.Empty(t, timestampAfter("check", "watched.events"))
		daily := timestampAfter("check", "--all")
		require.NotEmpty(t, daily)
		require.Equal(t, daily, timestampAfter("check", "watched.events"))
		require.Equal(t, daily, timestampAfter("run", "--all"))

		f.env["COMPACTOR_CATALOG_URI"] = filepath.Join(t.TempDir(), "missing.db")
		require.Equal(t, daily, timestampAfter("check", "--all"))
	})
}
