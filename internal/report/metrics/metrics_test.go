package metrics

import (
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	dto "github.com/prometheus/client_model/go"
	"github.com/prometheus/common/expfmt"
	"github.com/prometheus/common/model"
	"github.com/stretchr/testify/require"
	"go.yaml.in/yaml/v3"

	"compactor/internal/outcome"
	"compactor/internal/result"
)

func sampleReport(end time.Time, code int) result.Run {
	second := result.Seconds(time.Second)
	round := result.Round{ClaimWait: second / 2, LongestHold: 3 * second}
	left := 5
	rep := result.Run{
		Version: "v1", StartedAt: end.Add(-time.Minute), FinishedAt: end, ExitCode: code,
		Tables: []result.Table{
			{Table: "a.done", Status: outcome.Done, Steps: []result.Step{
				{
					Step: "compact", Status: outcome.Done, Duration: 2 * second, GroupsLeft: 3, FilesLeft: 15, BytesLeft: 900, SmallFilesLeft: &left, DeletesRemoved: 2, ConcurrentCommits: make([]result.ConcurrentCommit, 3), Rounds: []result.Round{round, round},
					Rewritten: result.Change{FilesIn: 10, FilesOut: 1, BytesIn: 1000, BytesOut: 800, RowsIn: 60, RowsDeleted: 10, RowsOut: 50},
				},
				{Step: "manifests", Status: outcome.Done, Manifests: &result.Manifests{Before: 9, After: 5, Rewritten: 6, Created: 2}},
				{Step: "expire", Status: outcome.Partial, Duration: second, Expire: &result.Expire{
					Snapshots: make([]result.ExpiredSnapshot, 4), Retained: 2, Files: result.FileSweep{Deleted: 7, Failed: 1, Left: 2},
				}},
			}},
			{Table: "a.paused", Status: outcome.NothingToDo, Steps: []result.Step{{Step: "compact", Status: outcome.NothingToDo, Code: result.TableDisabled, NeglectedFiles: 120}}},
			{Table: "a.bad", Status: outcome.Conflict, ExitCode: 4, Steps: []result.Step{{Step: "compact", Status: outcome.Conflict}}},
		},
	}
	return rep
}

func parse(t *testing.T, r io.Reader) map[string]*dto.MetricFamily {
	t.Helper()
	parser := expfmt.NewTextParser(model.UTF8Validation)
	families, err := parser.TextToMetricFamilies(r)
	require.NoError(t, err)
	return families
}

// gaugeValue returns the value of the gauge with the given label values, ordered by label name.
func gaugeValue(t *testing.T, families map[string]*dto.MetricFamily, name string, labels ...string) float64 {
	t.Helper()
	for _, m := range families[name].GetMetric() {
		var have []string
		for _, l := range m.GetLabel() {
			have = append(have, l.GetValue())
		}
		if slices.Equal(have, labels) {
			return m.GetGauge().GetValue()
		}
	}
	t.Fatalf("metric %s%v not found", name, labels)
	return 0
}

func readFile(t *testing.T, path string) map[string]*dto.MetricFamily {
	t.Helper()
	f, err := os.Open(path)
	require.NoError(t, err)
	defer func() { require.NoError(t, f.Close()) }()
	return parse(t, f)
}

func TestPublish_Textfile(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), "compactor.prom")
	at := time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)

	require.NoError(t, Publish(context.Background(), Target{Textfile: path}, sampleReport(at, 4), nil))

	got := readFile(t, path)
	for _, c := range []struct {
		name   string
		labels []string
		want   float64
	}{
		{"compactor_last_run_timestamp_seconds", nil, float64(at.Unix())},
		{"compactor_run_duration_seconds", nil, 60}, {"compactor_run_exit_code", nil, 4}, {"compactor_build_info", []string{"v1"}, 1},
		{"compactor_tables", []string{"done"}, 1}, {"compactor_tables", []string{"conflict"}, 1},
		{"compactor_table_exit_code", []string{"a.bad"}, 4},
		{"compactor_steps", []string{"done", "compact"}, 1}, {"compactor_steps", []string{"partial", "expire"}, 1},
		{"compactor_step_duration_seconds", []string{"compact"}, 2},
		{"compactor_files", []string{"in"}, 10}, {"compactor_files", []string{"out"}, 1},
		{"compactor_bytes", []string{"in"}, 1000}, {"compactor_bytes", []string{"out"}, 800},
		{"compactor_rows", []string{"in"}, 60}, {"compactor_rows", []string{"deleted"}, 10}, {"compactor_rows", []string{"out"}, 50},
		{"compactor_small_files_left", nil, 5}, {"compactor_delete_files_removed", nil, 2},
		{"compactor_manifests", []string{"in"}, 6}, {"compactor_manifests", []string{"out"}, 2},
		{"compactor_table_exit_code", []string{""}, 0}, {"compactor_tables", []string{"held"}, 0}, {"compactor_steps", []string{"done", "orphans"}, 0},
		{"compactor_files_left", nil, 15}, {"compactor_bytes_left", nil, 900},
		{"compactor_groups_left", nil, 3}, {"compactor_snapshots_expired", nil, 4}, {"compactor_snapshots_left", nil, 2},
		{"compactor_deletes", []string{"deleted"}, 7}, {"compactor_deletes", []string{"failed"}, 1}, {"compactor_deletes", []string{"left"}, 2},
		{"compactor_conflicts", nil, 1}, {"compactor_foreign_commits", nil, 3}, {"compactor_claims_lost", nil, 0},
	} {
		require.InDelta(t, c.want, gaugeValue(t, got, c.name, c.labels...), 1e-6, "%s%v", c.name, c.labels)
	}

	hold := got["compactor_claim_hold_seconds"].GetMetric()[0].GetHistogram()
	require.Equal(t, uint64(2), hold.GetSampleCount())
	require.InDelta(t, 6, hold.GetSampleSum(), 1e-9)
	require.NotContains(t, got, nameLastSuccess, "no run has succeeded yet")

	left, err := filepath.Glob(filepath.Join(filepath.Dir(path), "*"))
	require.NoError(t, err)
	require.Equal(t, []string{path}, left, "no temporary file remains")
}

func TestPublish_KeepsLastSuccess(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), "compactor.prom")
	lastSuccess := time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)
	for i, code := range []int{0, 1, 10} {
		require.NoError(t, Publish(context.Background(), Target{Textfile: path}, sampleReport(lastSuccess.Add(time.Duration(i)*time.Hour), code), nil))
	}

	got := readFile(t, path)
	require.InDelta(t, float64(lastSuccess.Unix()), gaugeValue(t, got, nameLastSuccess), 1e-3)
	require.InDelta(t, float64(lastSuccess.Add(2*time.Hour).Unix()), gaugeValue(t, got, "compactor_last_run_timestamp_seconds"), 1e-3)

	require.NoError(t, os.WriteFile(path, []byte("not metrics{"), 0o600))
	err := Publish(context.Background(), Target{Textfile: path}, sampleReport(lastSuccess, 1), nil)
	require.ErrorContains(t, err, "read earlier metrics")
	require.InDelta(t, 1, gaugeValue(t, readFile(t, path), "compactor_run_exit_code"), 1e-9, "the corrupt file is still replaced")
}

func TestPublish_Pushgateway(t *testing.T) {
	t.Parallel()
	var method, url string
	var body map[string]*dto.MetricFamily
	gateway := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		method, url = r.Method, r.URL.Path
		dec := expfmt.NewDecoder(r.Body, expfmt.ResponseFormat(r.Header))
		body = map[string]*dto.MetricFamily{}
		for {
			var f dto.MetricFamily
			if dec.Decode(&f) != nil {
				break
			}
			body[f.GetName()] = &f
		}
		w.WriteHeader(http.StatusAccepted)
	}))
	defer gateway.Close()

	target := Target{Pushgateway: gateway.URL, Job: "compactor"}
	require.NoError(t, Publish(context.Background(), target, sampleReport(time.Now(), 3), nil))
	require.Equal(t, []string{"POST", "/metrics/job/compactor"}, []string{method, url}, "POST preserves the group's other metrics")
	require.InDelta(t, 3, gaugeValue(t, body, "compactor_run_exit_code"), 1e-9)
	require.NotContains(t, body, nameLastSuccess)

	require.NoError(t, Publish(context.Background(), target, sampleReport(time.Now(), 0), nil))
	require.Contains(t, body, nameLastSuccess)

	gateway.Close()
	require.ErrorContains(t, Publish(context.Background(), target, sampleReport(time.Now(), 0), nil), "push metrics to "+gateway.URL)
}

func TestCollect_LimitsTableLabels(t *testing.T) {
	t.Parallel()
	rep := result.Run{}
	for i := range 3 * maxTables {
		rep.Tables = append(rep.Tables, result.Table{Table: strings.Repeat("x", i+1), ExitCode: 1})
	}

	families, err := collect(rep, nil, nil).registry.Gather()
	require.NoError(t, err)
	for _, f := range families {
		tables := map[string]bool{}
		for _, m := range f.GetMetric() {
			for _, label := range m.GetLabel() {
				if label.GetName() == "table" {
					tables[label.GetValue()] = true
				}
			}
		}
		require.LessOrEqual(t, len(tables), maxTables+1, f.GetName())
	}
}

// Publish must not replace a device or directory with a regular file.
func TestPublish_RequiresRegularFile(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	link := filepath.Join(dir, "link")
	require.NoError(t, os.Symlink(os.DevNull, link))

	for _, path := range []string{link, dir} {
		require.ErrorContains(t, Publish(context.Background(), Target{Textfile: path}, sampleReport(time.Now(), 0), nil), "not a regular file")
	}

	info, err := os.Lstat(link)
	require.NoError(t, err)
	require.NotZero(t, info.Mode()&os.ModeSymlink)
}

// Every alert rule is complete and uses only metrics and labels that exist.
func TestAlertRules_UseDefinedMetrics(t *testing.T) {
	t.Parallel()
	f, err := os.Open("../../../configs/prometheus/alerts.yaml")
	require.NoError(t, err)
	defer func() { require.NoError(t, f.Close()) }()
	var doc struct {
		Groups []struct {
			Name  string
			Rules []struct {
				Alert, Expr, For    string
				Labels, Annotations map[string]string
			}
		}
	}
	dec := yaml.NewDecoder(f)
	dec.KnownFields(true)
	require.NoError(t, dec.Decode(&doc))

	labels := map[string][]string{}
	for _, d := range append(Definitions(), CheckDefinitions()...) {
		labels[d.Name] = d.Labels
		if d.Type == "histogram" {
			labels[d.Name+"_bucket"] = []string{"le"}
		}
	}

	seen := map[string]bool{}
	for _, r := range doc.Groups[0].Rules {
		require.NotEmpty(t, r.Alert)
		require.False(t, seen[r.Alert], r.Alert)
		seen[r.Alert] = true
		require.Contains(t, []string{"page", "ticket"}, r.Labels["severity"], r.Alert)
		require.NotEmpty(t, r.Annotations["summary"], r.Alert)
		require.Equal(t, strings.Count(r.Expr, "("), strings.Count(r.Expr, ")"), r.Alert)

		used := regexp.MustCompile(`(compactor_\w+)(?:\{(\w+)=)?`).FindAllStringSubmatch(r.Expr, -1)
		require.NotEmpty(t, used, r.Alert)
		for _, u := range used {
			require.Contains(t, labels, u[1], r.Alert)
			if u[2] != "" {
				require.Contains(t, labels[u[1]], u[2], r.Alert)
			}
		}
		for _, u := range regexp.MustCompile(`\$labels\.(\w+)`).FindAllStringSubmatch(r.Annotations["summary"], -1) {
			require.Contains(t, labels[used[0][1]], u[1], r.Alert)
		}
	}
	require.Len(t, seen, 17)
}

func TestPublish_DeferringAllWorkIsNoSuccess(t *testing.T) {
	t.Parallel()
	to := Target{Textfile: filepath.Join(t.TempDir(), "compactor.prom")}
	rep := result.Run{FinishedAt: time.Now(), Tables: []result.Table{{Status: outcome.Deferred}}}
	require.NoError(t, Publish(t.Context(), to, rep, nil))
	require.NotContains(t, readFile(t, to.Textfile), nameLastSuccess)

	rep.Tables[0].Steps = []result.Step{{Step: result.StepCompact, Status: outcome.Done}}
	require.NoError(t, Publish(t.Context(), to, rep, nil))
	require.Contains(t, readFile(t, to.Textfile), nameLastSuccess)
}
