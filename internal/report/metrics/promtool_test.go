package metrics

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.yaml.in/yaml/v3"

	"compactor/internal/check"
	"compactor/internal/outcome"
	"compactor/internal/result"
	"compactor/internal/testing/testenv"
)

// promtool runs Prometheus's promtool and returns its combined output.
func promtool(t *testing.T, stdin io.Reader, args ...string) (string, error) {
	t.Helper()
	cmd := exec.Command(testenv.ProgramPath(t, "promtool"), args...)
	cmd.Stdin = stdin
	out, err := cmd.CombinedOutput()
	return string(out), err
}

// sampleTextfile returns the metrics of the sample report in the text exposition format.
func sampleTextfile(t *testing.T) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "compactor.prom")
	require.NoError(t, Publish(t.Context(), Target{Textfile: path}, sampleReport(time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC), 0), nil))
	require.NoError(t, PublishCheck(t.Context(), Target{Textfile: path}, CheckRun{
		Tables: []check.Report{{Table: "a.bad", Status: check.Broken}}, Failed: []string{"a.denied"}, AllTables: true, AllRefs: true,
	}))
	content, err := os.ReadFile(path)
	require.NoError(t, err)
	return string(content)
}

func TestPromtool_CheckMetrics(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	content := sampleTextfile(t)
	out, err := promtool(t, strings.NewReader(content), "check", "metrics")
	require.NoError(t, err, out)
	require.Empty(t, out)

	out, err = promtool(t, strings.NewReader(strings.ReplaceAll(content, "compactor_bytes", "compactorBytes")), "check", "metrics")
	require.Error(t, err, "promtool must reject a camel case name")
	require.Contains(t, out, "compactorBytes")
}

// The alert rules pass their promtool tests, and each rule fires in at least one of them.
func TestAlertRules_Fire(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	const dir = "../../../configs/prometheus/"
	out, err := promtool(t, nil, "check", "rules", dir+"alerts.yaml")
	require.NoError(t, err, out)
	out, err = promtool(t, nil, "test", "rules", dir+"alerts_test.yaml")
	require.NoError(t, err, out)

	var rules struct {
		Groups []struct{ Rules []struct{ Alert string } }
	}
	raw, err := os.ReadFile(dir + "alerts.yaml")
	require.NoError(t, err)
	require.NoError(t, yaml.Unmarshal(raw, &rules))

	var tests struct {
		Tests []struct {
			Alerts []struct {
				Name     string `yaml:"alertname"`
				Expected []any  `yaml:"exp_alerts"`
			} `yaml:"alert_rule_test"`
		}
	}
	raw, err = os.ReadFile(dir + "alerts_test.yaml")
	require.NoError(t, err)
	require.NoError(t, yaml.Unmarshal(raw, &tests))

	fires := map[string]bool{}
	for _, test := range tests.Tests {
		for _, a := range test.Alerts {
			fires[a.Name] = fires[a.Name] || len(a.Expected) > 0
		}
	}
	for _, r := range rules.Groups[0].Rules {
		require.True(t, fires[r.Alert], "no test fires alert %s", r.Alert)
	}
}

// dashboard is the subset of Grafana's dashboard model that the tests check.
type dashboard struct {
	Templating struct {
		List []struct{ Name, Definition string }
	}
	Panels []struct {
		ID      int
		Title   string
		GridPos struct{ X, Y, W, H int }
		Targets []struct{ Expr, LegendFormat string }
	}
}

func readDashboard(t *testing.T) dashboard {
	t.Helper()
	raw, err := os.ReadFile("../../../configs/grafana/compactor.json")
	require.NoError(t, err)
	var d dashboard
	require.NoError(t, json.Unmarshal(raw, &d))
	return d
}

// documentedMetrics returns the labels of each metric listed in docs/reference/metrics.md.
func documentedMetrics(t *testing.T) map[string][]string {
	t.Helper()
	raw, err := os.ReadFile("../../../docs/reference/metrics.md")
	require.NoError(t, err)

	out := map[string][]string{}
	for _, row := range regexp.MustCompile("(?m)^\\| `(\\w+)` \\| (\\w+) \\| ([^|]*) \\|").FindAllStringSubmatch(string(raw), -1) {
		var labels []string
		for _, l := range regexp.MustCompile("`(\\w+)`").FindAllStringSubmatch(row[3], -1) {
			labels = append(labels, l[1])
		}
		out[row[1]] = labels
		if row[2] == "histogram" {
			out[row[1]+"_bucket"], out[row[1]+"_sum"], out[row[1]+"_count"] = append(labels, "le"), labels, labels
		}
	}
	require.Len(t, append(Definitions(), CheckDefinitions()...), len(out)-3*2, "all metrics are documented, with three extra series per histogram")
	return out
}

// Every dashboard query uses documented metrics and labels, and returns data for the sample run.
func TestDashboard_QueriesReturnData(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	labels, d := documentedMetrics(t), readDashboard(t)
	type expectation struct {
		Expr    string           `yaml:"expr"`
		At      string           `yaml:"eval_time"`
		Samples []map[string]any `yaml:"exp_samples"`
	}

	var want []expectation
	ids, used := map[int]bool{}, map[string]bool{}
	for _, p := range d.Panels {
		require.False(t, ids[p.ID], "panel %s has a duplicate ID", p.Title)
		ids[p.ID] = true
		require.NotEmpty(t, p.Targets, p.Title)
		require.LessOrEqual(t, p.GridPos.X+p.GridPos.W, 24, p.Title)
		for _, target := range p.Targets {
			names := regexp.MustCompile(`compactor_\w+`).FindAllString(target.Expr, -1)
			require.NotEmpty(t, names, p.Title)
			for _, name := range names {
				require.Contains(t, labels, name, p.Title)
				used[regexp.MustCompile(`_(bucket|sum|count)$`).ReplaceAllString(name, "")] = true
			}
			for _, l := range regexp.MustCompile(`(\w+) *(?:=~|!~|!=|=)|\{\{(\w+)\}\}`).FindAllStringSubmatch(target.Expr+target.LegendFormat, -1) {
				label := l[1] + l[2]
				require.True(t, label == "instance" || slices.Contains(labels[names[0]], label), "%s: label %s of %s", p.Title, label, names[0])
			}
			want = append(want, expectation{
				Expr: "count(" + strings.ReplaceAll(target.Expr, "$instance", ".*") + ") > bool 0", At: "1m", Samples: []map[string]any{{"labels": "{}", "value": 1}},
			})
		}
	}

	require.Greater(t, len(want), 20)
	for _, def := range Definitions() {
		require.True(t, used[def.Name], "no panel shows %s", def.Name)
	}
	for _, name := range []string{nameLastCheckOfAll, nameTableBroken, nameTableUnchecked} {
		require.True(t, used[name], "no panel shows %s", name)
	}

	var series []map[string]string
	for line := range strings.Lines(sampleTextfile(t) + "compactor_table_exit_code{table=\"a.bad\"} 4\ncompactor_table_overdue{table=\"a.old\"} 1\n") {
		if i := strings.LastIndexByte(line, ' '); line[0] != '#' {
			series = append(series, map[string]string{"series": line[:i], "values": strings.TrimSpace(line[i:]) + "x5"})
		}
	}

	suite := map[string]any{"tests": []any{map[string]any{"interval": "1m", "input_series": series, "promql_expr_test": want}}}
	raw, err := yaml.Marshal(suite)
	require.NoError(t, err)
	path := filepath.Join(t.TempDir(), "panels.yaml")
	require.NoError(t, os.WriteFile(path, raw, 0o600))
	out, err := promtool(t, nil, "test", "rules", path)
	require.NoError(t, err, out)

	require.NoError(t, os.WriteFile(path, bytes.Replace(raw, []byte("sum by"), []byte("sum bi"), 1), 0o600))
	_, err = promtool(t, nil, "test", "rules", path)
	require.Error(t, err, "promtool must reject an invalid query")
}

// A real Pushgateway keeps the last run and the last success, and drops a table that no longer
// fails.
func TestPushgateway_DropsStaleSeries(t *testing.T) {
	t.Parallel()
	gateway := testenv.NewPushgateway(t)
	scrape := func() string {
		resp, err := http.Get(gateway + "/metrics")
		require.NoError(t, err)
		content, err := io.ReadAll(resp.Body)
		require.NoError(t, err)
		require.NoError(t, resp.Body.Close())
		return string(content)
	}

	target := Target{Pushgateway: gateway, Job: "compactor"}
	lastSuccess := time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)
	require.NoError(t, Publish(context.Background(), target, sampleReport(lastSuccess, 0), nil))
	rep := sampleReport(lastSuccess.Add(time.Hour), 4)
	require.NoError(t, Publish(context.Background(), target, rep, nil))

	success := fmt.Sprintf(`compactor_last_success_timestamp_seconds{instance="",job="compactor"} %.9e`, float64(lastSuccess.Unix()))
	require.Contains(t, scrape(), success)
	require.Contains(t, scrape(), `compactor_table_exit_code{instance="",job="compactor",table="a.bad"} 4`)
	require.Contains(t, scrape(), `compactor_tables{instance="",job="compactor",status="conflict"} 1`)

	rep.Tables = nil
	rep.ExitCode = 1
	require.NoError(t, Publish(context.Background(), target, rep, nil), "a run that ended before its first table")
	require.Contains(t, scrape(), success)
	require.Contains(t, scrape(), "a.bad")
	require.Contains(t, scrape(), `compactor_tables{instance="",job="compactor",status="conflict"} 0`)
	require.Contains(t, scrape(), `compactor_files{direction="in",instance="",job="compactor"} 0`)

	rep.Tables = []result.Table{{Table: "a.bad", Status: outcome.Deferred}}
	require.NoError(t, Publish(t.Context(), target, rep, nil), "a run that did not reach the table")
	require.Contains(t, scrape(), "a.bad")
	rep.Tables[0].Steps = []result.Step{{Step: result.StepCompact, Status: outcome.Deferred}}
	require.NoError(t, Publish(t.Context(), target, rep, nil), "a run that had no time to wait for the claim")
	require.Contains(t, scrape(), "a.bad")

	require.NoError(t, Publish(t.Context(), Target{Pushgateway: gateway, Job: "other"}, result.Run{}, nil))
	require.Equal(t, 1, strings.Count(scrape(), "a.bad"), "jobs are separate")

	rep.Tables[0].Status = outcome.Done
	require.NoError(t, Publish(t.Context(), target, rep, nil))
	require.NotContains(t, scrape(), "a.bad")
}
